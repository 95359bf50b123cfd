package tenure.internal;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/**
 * A queue of sends with a bounded number of connections. The commands that have gathered in it go
 * out as one batch. It sends each once: what an answer means is up to its call.
 */
final class Lane {
  /** The limit of a node. */
  private static final int BATCH_COMMANDS = 128;

  private static final long BATCH_BYTES = 128 * 1024;

  /** So many requests start at once. Few and large batches cost both sides the least. */
  static final int EAGER = 2;

  /** Commands that have queued behind these for so long get a further connection. */
  private static final long STALL = 10 * Time.MS;

  /** A request with a longer budget does not rely on its timeout to notice a frozen node. */
  private static final long UNWATCHED = 10 * Time.SECOND;

  private static final Failed TIMED_OUT = new Failed(true, "timed out", false);

  private final Route route;
  private final Http http;
  private final Threads threads;
  private final int connections;
  private final int eager;
  private final Deque<Ticket> queue = new ArrayDeque<>();
  private int senders;

  /** The senders that wait for a node, and will then serve the queue. */
  private final AtomicInteger dialing = new AtomicInteger();

  private boolean isWatched;

  /** Until when the queue has waited for a cluster that answers, and not for one in trouble. */
  private long movedAt;

  /**
   * Whether an exchange was that of a send's own request, of a whole batch, or of a place in one.
   */
  enum Of {
    REQUEST,
    BATCH,
    PLACE
  }

  /** {@code sentAt} is a time before the send. */
  record Sent(Exchange exchange, Address address, long sentAt, Of of) {}

  /** One send of a call. The lane's lock guards what changes. */
  abstract static class Ticket {
    private final Call call;
    private final Address to;
    private final boolean shares;
    private final long budget;
    private final String traceparent;
    private long since = Time.now();
    private long deadline;
    private Trip trip;
    private Threads.Timer timer = Threads.Timer.NONE;
    private boolean isOver;

    /**
     * @param to its node, or null for the best one at the time of the send
     * @param budget how long it may have no answer
     */
    Ticket(Call call, Address to, boolean shares, long budget, long deadline, String traceparent) {
      this.call = call;
      this.to = to;
      this.shares = shares;
      this.budget = budget;
      this.deadline = deadline;
      this.traceparent = traceparent;
    }

    /** Whether it asks only for a local replay. Such sends need a lane of their own. */
    boolean isReplayOnly() {
      return false;
    }

    /** Whether the node may hold the request until a record changes. */
    boolean isWait() {
      return false;
    }

    /** Makes the body, just before it is sent. */
    abstract JsonNode body(long left);

    /**
     * Is called once. The deadline has moved by the time for which the send queued behind others
     * that were answered: a burst makes calls slower, and does not make them fail.
     */
    abstract void ended(Sent sent, long deadline);
  }

  /** A request on its way. */
  private static final class Trip {
    final Http.Flight flight = new Http.Flight();
    final List<Ticket> tickets = new ArrayList<>();
    final long sentAt = Time.now();
    final Address address;
    int wanted;

    Trip(Address address) {
      this.address = address;
    }

    boolean isBatch() {
      return tickets.size() > 1 || tickets.get(0).isReplayOnly();
    }
  }

  Lane(Route route, Http http, Threads threads, int connections, int eager) {
    this.eager = eager;
    this.route = route;
    this.http = http;
    this.threads = threads;
    this.connections = connections;
  }

  void send(Ticket ticket) {
    boolean starts;
    synchronized (this) {
      if (ticket.isOver) {
        return;
      }
      ticket.timer =
          threads.after(
              Math.min(ticket.budget, ticket.deadline - ticket.since), () -> expire(ticket));
      queue.add(ticket);
      starts =
          senders < connections
              && (senders < eager || !ticket.shares || queue.size() > BATCH_COMMANDS * senders);
      if (starts) {
        senders++;
      } else {
        watch();
      }
    }
    if (starts) {
      threads.send(this::work);
    }
  }

  /** Takes a send back, unless it is over, or is on its way and {@code lingers}. */
  synchronized boolean withdraw(Ticket ticket, boolean lingers) {
    return !(lingers && ticket.trip != null) && giveUp(ticket);
  }

  synchronized boolean wasSent(Ticket ticket) {
    return ticket.trip != null;
  }

  private void watch() {
    if (!isWatched && senders < connections) {
      isWatched = true;
      threads.after(STALL, this::relieve);
    }
  }

  private synchronized void relieve() {
    isWatched = false;
    Ticket first = first();
    if (first != null) {
      // A slow dial takes several threads. One spare dial is enough to get past a silent node.
      boolean needsDial = dialing.get() <= queue.size();
      if (senders < connections && needsDial && Time.now() - first.since >= STALL) {
        senders++;
        threads.send(this::work);
      }
      watch();
    }
  }

  private void expire(Ticket ticket) {
    Trip trip;
    synchronized (this) {
      trip = ticket.trip;
      long end =
          trip == null ? deadline(ticket) : Math.min(ticket.deadline, trip.sentAt + ticket.budget);
      long left = end - Time.now();
      if (left > 0 && !ticket.isOver) {
        ticket.timer = threads.after(Math.min(left, ticket.budget), () -> expire(ticket));
        return;
      }
      if (!giveUp(ticket)) {
        return;
      }
    }
    Address address = trip != null ? trip.address : ticket.to != null ? ticket.to : route.pick();
    ticket.ended(
        new Sent(trip == null ? Exchange.LATE : TIMED_OUT, address, 0, Of.REQUEST),
        ticket.deadline);
  }

  private long deadline(Ticket queued) {
    if (movedAt > queued.since) {
      queued.deadline += movedAt - queued.since;
      queued.since = movedAt;
    }
    return queued.deadline;
  }

  /** The last send that gives up a request closes its connection. */
  private boolean giveUp(Ticket ticket) {
    boolean ends = end(ticket);
    if (ends && ticket.trip != null && --ticket.trip.wanted == 0) {
      ticket.trip.flight.cancel("timed out");
    }
    return ends;
  }

  private synchronized boolean end(Ticket ticket) {
    boolean ends = !ticket.isOver;
    ticket.isOver = true;
    ticket.timer.cancel();
    return ends;
  }

  private Ticket first() {
    while (!queue.isEmpty() && queue.peek().isOver) {
      queue.remove();
    }
    return queue.peek();
  }

  /** What a sender does until the queue is empty. */
  private void work() {
    boolean hasLeft = false;
    try {
      while (true) {
        Address to;
        synchronized (this) {
          Ticket first = first();
          if (first == null) {
            senders--;
            hasLeft = true;
            return;
          }
          to = first.to;
        }
        Dialer.Reached reached = reach(to == null ? route.pick() : to);
        if (reached.obstacle() == null) {
          fly(board(to, reached.address()), reached);
        } else {
          turnBack(to, reached);
        }
      }
    } finally {
      if (!hasLeft) {
        // After an Error, the lane must not lose a connection for good.
        synchronized (this) {
          senders--;
          watch();
        }
      }
    }
  }

  private Dialer.Reached reach(Address address) {
    dialing.incrementAndGet();
    try {
      return http.dialer.reachSoon(address);
    } finally {
      dialing.decrementAndGet();
    }
  }

  private void turnBack(Address to, Dialer.Reached reached) {
    List<Ticket> tickets = new ArrayList<>();
    synchronized (this) {
      for (Ticket next = first(); next != null && Objects.equals(next.to, to); next = first()) {
        deadline(next);
        end(next);
        tickets.add(next);
      }
    }
    Sent sent = new Sent(reached.obstacle(), reached.address(), 0, Of.REQUEST);
    tickets.forEach(ticket -> ticket.ended(sent, ticket.deadline));
  }

  /** Takes the first of the queue, with as many of the next as may share its request. */
  private synchronized Trip board(Address to, Address address) {
    Trip trip = new Trip(address);
    long bytes = 0;
    while (trip.wanted < BATCH_COMMANDS && bytes < BATCH_BYTES) {
      Ticket next = first();
      if (next == null || !Objects.equals(next.to, to) || (!next.shares && trip.wanted > 0)) {
        break;
      }
      queue.remove();
      // One that is late is left to its timer, and stays unsent.
      if (deadline(next) > trip.sentAt) {
        next.trip = trip;
        trip.tickets.add(next);
        trip.wanted++;
        bytes += next.shares ? next.call.weight() : BATCH_BYTES;
      }
    }
    return trip;
  }

  private void fly(Trip trip, Dialer.Reached reached) {
    if (trip.tickets.isEmpty()) {
      http.giveBack(reached, true);
      return;
    }
    Ticket first = trip.tickets.get(0);
    boolean isWatched = first.isWait() || first.budget > UNWATCHED;
    boolean mayResend = trip.tickets.stream().allMatch(ticket -> ticket.call.mayResendEarly());
    trip.flight.isHome = first.to != null;
    Exchange exchange =
        http.send(reached, request(trip), trip.flight, first.isWait(), isWatched, mayResend);
    List<Ticket> ended = new ArrayList<>();
    synchronized (this) {
      if (exchange instanceof Answered answered && answered.status() < 429) {
        movedAt = Time.now();
      }
      trip.tickets.forEach(ticket -> ended.add(end(ticket) ? ticket : null));
    }
    for (int place = 0; place < ended.size(); place++) {
      Ticket ticket = ended.get(place);
      if (ticket != null) {
        ticket.ended(share(exchange, trip, place), ticket.deadline);
      }
    }
  }

  private static Http.Request request(Trip trip) {
    Ticket first = trip.tickets.get(0);
    if (!trip.isBatch()) {
      return new Http.Request(
          first.call.path(), first.body(first.deadline - trip.sentAt), first.traceparent);
    }
    ObjectNode batch = Json.object();
    ArrayNode commands = batch.putArray("commands");
    String sampled = null;
    for (Ticket ticket : trip.tickets) {
      commands.addObject().set(ticket.call.command(), ticket.body(ticket.deadline - trip.sentAt));
      if (sampled == null && ticket.traceparent != null && Trace.isSampled(ticket.traceparent)) {
        sampled = ticket.traceparent;
      }
    }
    return new Http.Request(first.isReplayOnly() ? "/v1/replays" : "/v1/batch", batch, sampled);
  }

  private static Sent share(Exchange whole, Trip trip, int place) {
    int size = trip.tickets.size();
    if (!trip.isBatch() || !(whole instanceof Answered answered) || answered.status() != 200) {
      return new Sent(whole, trip.address, trip.sentAt, trip.isBatch() ? Of.BATCH : Of.REQUEST);
    }
    JsonNode results = answered.body().path("results");
    JsonNode status = results.path(place).path("status");
    Exchange part =
        results.size() == size && status.isInt()
            ? answered.part(status.intValue(), results.path(place).path("body"))
            : new Failed(true, "its response does not match the batch", false);
    return new Sent(part, trip.address, trip.sentAt, Of.PLACE);
  }
}
