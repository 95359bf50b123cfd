package tenure.internal;

import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.IntFunction;
import tools.jackson.databind.JsonNode;

/**
 * Keeps duplicates apart from first attempts on the way to the home node, because a batch is
 * answered as a whole. Each acquire has its own connection while one is free. Beyond that, batches
 * go to the route for local replays first. If a gateway blocks that route, a stale read sorts each
 * acquire into a batch of duplicates or a batch of others.
 */
final class HomeAcquires {
  private static final int MAX_UNBATCHED = 32;

  /** How long a missing route is not asked for again. The gateway may be reconfigured meanwhile. */
  private static final long ROUTE_RETRY = 60 * Time.SECOND;

  /** What a gateway answers for a route that it does not forward. */
  private static final Set<Integer> NO_ROUTE = Set.of(403, 404, 405, 501);

  final Semaphore room = new Semaphore(MAX_UNBATCHED);
  final Lane unbatched;

  /**
   * Limits the unbatched acquires that are retries or follow a failed search for the home node.
   * Their route can lead to that node too.
   */
  final Semaphore routedRoom = new Semaphore(MAX_UNBATCHED);

  final Lane routed;
  final Lane duplicates;
  private final Lane lookups;
  private final Lane replays;
  private volatile long lacksRouteUntil;
  private volatile boolean mayRead = true;

  HomeAcquires(IntFunction<Lane> lane) {
    unbatched = lane.apply(MAX_UNBATCHED);
    routed = lane.apply(MAX_UNBATCHED);
    duplicates = lane.apply(8);
    lookups = lane.apply(8);
    replays = lane.apply(8);
  }

  boolean hasReplayRoute() {
    return lacksRouteUntil <= Time.now();
  }

  /** Gives the node's local replay or null, and the call's new deadline. It never writes. */
  void replay(
      Call acquire,
      Address node,
      long deadline,
      String traceparent,
      BiConsumer<JsonNode, Long> then) {
    long budget = budget(deadline);
    long until = Time.now() + budget;
    replays.send(
        new Lane.Ticket(acquire, node, true, budget, until, traceparent) {
          @Override
          boolean isReplayOnly() {
            return true;
          }

          @Override
          JsonNode body(long left) {
            return acquire.body(0, left);
          }

          @Override
          void ended(Lane.Sent sent, long moved) {
            JsonNode replay = null;
            if (sent.exchange() instanceof Exchange.Answered answer) {
              if (sent.of() == Lane.Of.PLACE && answer.status() == 200) {
                replay = answer.body();
              } else if (sent.of() == Lane.Of.BATCH && NO_ROUTE.contains(answer.status())) {
                lacksRouteUntil = Time.now() + ROUTE_RETRY;
              }
            }
            then.accept(replay, deadline + moved - until);
          }
        });
  }

  /** A node that hangs must leave the call time for another. */
  private static long budget(long deadline) {
    return Math.min(Time.SECOND, (deadline - Time.now()) / 4);
  }

  /**
   * Gives whether the node has the record as complete, and the call's new deadline. It is only a
   * hint.
   */
  void lookUp(Call acquire, Address node, long deadline, BiConsumer<Boolean, Long> then) {
    if (!mayRead) {
      then.accept(false, deadline);
      return;
    }
    long budget = budget(deadline);
    long until = Time.now() + budget;
    lookups.send(
        new Lane.Ticket(acquire.staleRead(), node, false, budget, until, null) {
          @Override
          JsonNode body(long left) {
            return null;
          }

          @Override
          void ended(Lane.Sent sent, long moved) {
            JsonNode body =
                sent.exchange() instanceof Exchange.Answered answer ? answer.body() : Json.object();
            if (Json.textOrEmpty(body, "code").equals("permission_denied")) {
              mayRead = false;
            }
            then.accept(
                Json.textOrEmpty(body, "state").equals("complete"), deadline + moved - until);
          }
        });
  }
}
