package tenure.internal;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import tenure.InvalidArgumentException;
import tenure.OutcomeUnknownException;
import tenure.PayloadTooLargeException;
import tenure.PermissionDeniedException;
import tenure.RefusedException;
import tenure.TenureException;
import tenure.UnauthenticatedException;
import tenure.UnavailableException;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;
import tools.jackson.databind.JsonNode;

/**
 * Sends a call until an answer settles it, or its deadline passes. Its steps follow each other, on
 * whichever thread ended the last one, so they need no lock.
 */
final class Delivery {
  /** The longest pause between two looks of a call that waits without a connection of its own. */
  private static final long POLL_MAX = Time.SECOND;

  /**
   * An extend waits for the home node for at most this part of its lease, the search included. The
   * rest must last for a new connection to a far leader.
   */
  private static final int HOME_PART = 5;

  /** Codes that the rules of a record decide. They are answers. */
  private static final Set<String> DECIDED =
      Set.of("in_progress", "too_late", "lease_lost", "fingerprint_mismatch", "absent");

  /** Codes of a node that has proposed nothing. Another node may take the request. */
  private static final Set<String> UNPROPOSED = Set.of("no_leader", "shutting_down", "not_leader");

  /** Codes of a place in a batch that may be the fault of the batch, or name a field of it. */
  private static final Set<String> OF_THE_BATCH =
      Set.of("payload_too_large", "overloaded", "invalid_argument");

  private final CompletableFuture<Reply> reply = new CompletableFuture<>();
  private final Wire wire;
  private final Call call;
  private final Limits limits;
  private final Sends sends;
  private final WaitRoom waits;

  /** The call's position in the queue of {@link #waits}, or null. The call polls meanwhile. */
  private final AtomicReference<CompletableFuture<WaitRoom.Seat>> turn = new AtomicReference<>();

  private long waitsUntil;
  private long deadline;

  /** The home node, which gets the sends until one of them fails. */
  private Address home;

  /** The leader that this node had named when the call began. */
  private String homeLeader;

  /** How long the call has waited for that node. */
  private long homeCost;

  private boolean mayRetryHome = true;

  /** The end of the call's time, which that node does not get. */
  private long reserve;

  private boolean isRetry;

  /**
   * Whether the record was found held. Until then a command does not wait, so that it can share.
   */
  private boolean mustWait;

  private boolean mayShare = true;

  /** Whether the home node was asked for a replay, and has none. */
  private boolean wasLookedUp;

  private long pause = Defaults.PAUSE_MIN.toNanos();
  private String obstacle;

  /** When an outage that has lasted until then is reported. */
  private long reportAt;

  Delivery(Wire wire, Call call, Limits limits) {
    this.wire = wire;
    this.call = call;
    this.limits = limits;
    sends = limits.sends();
    waits = wire.waitsOf(call);
    waitsUntil = Time.now() + limits.maxWait();
    deadline = waitsUntil + limits.timeout();
    mustWait = !call.fitsBatch();
    wasServed();
  }

  CompletableFuture<Reply> start() {
    long homeTimeout =
        Math.min(limits.timeout() / 2, call.lease().orElse(Long.MAX_VALUE) / HOME_PART);
    reserve = call.lease().isPresent() ? limits.timeout() - homeTimeout : 0;
    reply.whenComplete((done, error) -> leaveQueue());
    wire.home.find(
        homeTimeout,
        node -> {
          home = deadline - Time.now() > reserve ? node : null;
          homeLeader = home == null ? null : wire.home.leaderOf(home);
          send();
        });
    return reply;
  }

  private void send() {
    Address to = isRetry ? null : home;
    long rest = to == null ? wire.route.rest() : 0;
    if (limits.cancellation().isCancelled()) {
      reply.cancel(false);
    } else if (rest > 0) {
      retry(rest);
    } else {
      send(to, Math.max(0, waitsUntil - Time.now()));
    }
  }

  private void send(Address to, long waitLeft) {
    HomeAcquires acquires = wire.homeAcquires;
    boolean mayBeDuplicate = to != null && call.kind() == Call.Kind.ACQUIRE && !wasLookedUp;
    if (mustWait && waitLeft > 0 && queueForSeat().isDone()) {
      CompletableFuture<WaitRoom.Seat> seat = turn.getAndSet(null);
      long wait = Math.min(waitLeft, seat.join().maxWait());
      send(to, waitLeft, wait, waits.lane, () -> waits.leave(seat));
    } else if (to == null
        && call.kind() == Call.Kind.ACQUIRE
        && wire.home.hasRegion()
        && acquires.routedRoom.tryAcquire()) {
      send(null, waitLeft, 0, acquires.routed, acquires.routedRoom::release);
    } else if (mayBeDuplicate && acquires.room.tryAcquire()) {
      send(to, waitLeft, 0, acquires.unbatched, acquires.room::release);
    } else if (mayBeDuplicate && acquires.hasReplayRoute()) {
      acquires.replay(call, to, deadline, limits.traceparent(), this::replayed);
    } else {
      send(to, waitLeft, 0, wire.laneOf(call, to != null), null);
    }
  }

  private CompletableFuture<WaitRoom.Seat> queueForSeat() {
    if (turn.get() == null) {
      turn.set(waits.enter());
    }
    return turn.get();
  }

  private void leaveQueue() {
    CompletableFuture<WaitRoom.Seat> unused = turn.getAndSet(null);
    if (unused != null) {
      waits.leave(unused);
    }
  }

  private void replayed(JsonNode replay, long movedDeadline) {
    if (replay != null) {
      reply.complete(new Reply(replay, sends.wasInDoubt, Time.now()));
      return;
    }
    wasLookedUp = true;
    deadline = movedDeadline;
    send();
  }

  /** {@code room} frees the send's own connection, or is null for a send that may share one. */
  private void send(Address to, long waitLeft, long wait, Lane lane, Runnable room) {
    boolean isWait = wait > 0;
    boolean shares = mayShare && room == null && call.fitsBatch();
    long budget = wait + limits.sendTimeout();
    long reserved = to == null ? 0 : reserve;
    long began = Time.now();
    Lane.Ticket ticket =
        new Lane.Ticket(call, to, shares, budget, deadline - reserved, limits.traceparent()) {
          @Override
          boolean isWait() {
            return isWait;
          }

          @Override
          JsonNode body(long left) {
            return call.body((wait + Time.MS - 1) / Time.MS, left);
          }

          @Override
          void ended(Lane.Sent sent, long moved) {
            deadline = moved + reserved;
            homeCost = to == null ? homeCost : Math.max(0, Time.now() - began - wait);
            free(room);
            try {
              received(sent, wait, waitLeft);
            } catch (RuntimeException error) {
              reply.completeExceptionally(error);
            }
          }
        };
    limits
        .cancellation()
        .onCancel(() -> {
          if (lane.withdraw(ticket, call.lingers() && !isWait)) {
            sends.wasInDoubt |= lane.wasSent(ticket);
            free(room);
            reply.cancel(false);
          }
        });
    lane.send(ticket);
  }

  private static void free(Runnable room) {
    if (room != null) {
      room.run();
    }
  }

  private void received(Lane.Sent sent, long wait, long waitLeft) {
    Address from = sent.address();
    sends.wasDenied |= sent.exchange().isDenial();
    boolean isSilent = sent.exchange() instanceof Failed failed && failed.why().equals(Http.SILENT);
    if (sent.sentAt() > 0 && !isSilent && Time.now() - sent.sentAt() > limits.sendTimeout()) {
      // The node has held a wait until now.
      wasServed();
    }
    if (!(sent.exchange() instanceof Answered answer)) {
      moveOn(from, (Failed) sent.exchange());
      retry(0);
    } else if (answer.status() == 413 && !answer.isRefused()) {
      // A gateway's own refusal: the request has reached no node.
      if (sent.of() == Lane.Of.REQUEST) {
        throw finalError(new PayloadTooLargeException(0, call.weight()));
      }
      mayShare = false;
      send();
    } else if (answer.status() != 200 && !DECIDED.contains(answer.code())) {
      if (goesAlone(answer, sent.of()) || retriesHome(from, answer)) {
        send();
      } else {
        retry(refused(from, answer));
      }
    } else if (call.goesOn(answer.body(), waitLeft > wait)) {
      obstacle = answer.describe(from);
      wasServed();
      poll(wait, waitLeft);
    } else {
      // A refusal alone is no reason to leave: a region that is cut off answers duplicates.
      if (home != null && !home.equals(from)) {
        leaveHome();
      }
      reply.complete(new Reply(answer.body(), sends.wasInDoubt, sent.sentAt()));
    }
  }

  /**
   * Whether the home node has given its leader up, and holds a retry for the next one. After its
   * own timeout, it names the same leader, or none if it is cut off.
   */
  private boolean retriesHome(Address from, Answered answer) {
    boolean isUnknown = answer.code().equals("outcome_unknown");
    boolean hasLostLeader =
        answer.leader().isEmpty() ? !answer.timedOut() : !answer.leader().equals(homeLeader);
    if (home == null || isRetry || !mayRetryHome || !isUnknown || !hasLostLeader) {
      return false;
    }
    mayRetryHome = false;
    obstacle = answer.describe(from);
    sends.wasInDoubt |= call.kind() != Call.Kind.READ;
    return true;
  }

  /** Avoids the home node, unless it follows a new leader: then the old one has failed. */
  private void leaveHome() {
    if (wire.home.leaderOf(home).equals(homeLeader)) {
      wire.home.leave(home, homeCost);
    }
  }

  private void wasServed() {
    reportAt = Time.now() + limits.timeout();
  }

  private void retry(long rest) {
    if (!call.waitsThroughOutage()) {
      waitsUntil = Math.min(waitsUntil, Time.now());
      deadline = Math.min(deadline, waitsUntil + limits.timeout());
    }
    long left = deadline - Time.now();
    // With so little time left, the leader may never get to show that it answers.
    if (home != null && !isRetry && left < limits.timeout() / 2) {
      leaveHome();
    }
    isRetry = true;
    if (mustWait && waitsUntil > Time.now()) {
      wire.http.dialer.doubtQuietNodes();
    }
    long delay = Math.max(rest, nextPause(Defaults.PAUSE_MAX.toNanos()));
    if (delay < left) {
      if (Time.now() >= reportAt) {
        reportAt = Long.MAX_VALUE;
        call.reportOutage(obstacle);
      }
      sendAfter(delay);
      return;
    }
    String last = obstacle == null ? "the deadline had passed before the first send" : obstacle;
    reply.completeExceptionally(
        sends.wasInDoubt
            ? new OutcomeUnknownException(last, call.attempt(), null)
            : new UnavailableException("no node took the request in time; last error: " + last));
  }

  /** Pauses before a further look at a held record, unless a node can do the waiting. */
  private void poll(long waited, long waitLeft) {
    mustWait = true;
    if (waitLeft <= 0) {
      sendAfter(0);
      return;
    }
    CompletableFuture<WaitRoom.Seat> seat = queueForSeat();
    if (seat.isDone()) {
      pause = Defaults.PAUSE_MIN.toNanos();
      send();
    } else {
      // A waiter whose turn has just ended has had a fresh look.
      pause = waited > 0 ? POLL_MAX : pause;
      seat.thenRun(sendAfter(Math.min(nextPause(POLL_MAX), Math.max(0, waitsUntil - Time.now()))));
    }
  }

  /** Returns the task that ends the pause early. */
  private Runnable sendAfter(long delay) {
    AtomicBoolean isOver = new AtomicBoolean();
    Runnable wake =
        () -> {
          if (!isOver.getAndSet(true)) {
            send();
          }
        };
    limits.cancellation().onCancel(wake);
    wire.threads().after(delay, wake);
    return wake;
  }

  /** The pauses double, with jitter. */
  private long nextPause(long most) {
    long now = Math.min(pause, most);
    pause = now * 2;
    return ThreadLocalRandom.current().nextLong(now / 2, now);
  }

  /**
   * A command leaves the batches after a problem that may not be its own. True: send it at once.
   */
  private boolean goesAlone(Answered answer, Lane.Of of) {
    String code = answer.code();
    boolean passes = UNPROPOSED.contains(code) || code.equals("outcome_unknown");
    if (of == Lane.Of.REQUEST) {
      // So it was not the batch, and after an election many calls need theirs.
      mayShare |= passes;
      return false;
    }
    if (of == Lane.Of.PLACE && !OF_THE_BATCH.contains(code)) {
      return false;
    }
    mayShare = false;
    return answer.isRefused() && !passes && !code.equals("overloaded");
  }

  /** Returns the pause that a node asks for. Throws a refusal that no retry would change. */
  private long refused(Address from, Answered answer) {
    String code = answer.code();
    obstacle = answer.describe(from);
    if (UNPROPOSED.contains(code)) {
      wire.route.leave(from, answer.retryAfter());
      return 0;
    }
    if (code.equals("overloaded")) {
      return answer.pause();
    }
    sends.wasInDoubt |= !answer.isRefused() && call.kind() != Call.Kind.READ;
    if (answer.isRefused() || code.equals("internal")) {
      throw finalError(refusal(code, answer.body()));
    }
    wire.route.leave(from, 0);
    return 0;
  }

  private TenureException finalError(TenureException refusal) {
    return sends.wasInDoubt
        ? new OutcomeUnknownException(refusal.getMessage(), call.attempt(), refusal)
        : refusal;
  }

  private void moveOn(Address from, Failed failed) {
    sends.wasInDoubt |= failed.sent() && call.kind() != Call.Kind.READ;
    if (!failed.sent()) {
      wire.home.leave(from, homeCost);
    }
    wire.route.leave(from, 0);
    // The last send may have had no time. Then an earlier obstacle says more.
    if (obstacle == null || Time.now() < deadline) {
      obstacle = from + ": " + failed.why();
    }
  }

  private static TenureException refusal(String code, JsonNode problem) {
    String detail = Json.textOrEmpty(problem, problem.has("detail") ? "detail" : "title");
    String field = Json.textOrEmpty(problem, "field");
    return switch (code) {
      case "invalid_argument" ->
          new InvalidArgumentException(field.isEmpty() ? null : field, detail);
      case "payload_too_large" ->
          new PayloadTooLargeException(
              problem.path("limit").asLong(0), problem.path("size").asLong(0));
      case "unauthenticated" -> new UnauthenticatedException(detail);
      case "permission_denied" ->
          new PermissionDeniedException(detail, Json.textOrEmpty(problem, "verb"));
      default -> new RefusedException(code, detail);
    };
  }
}
