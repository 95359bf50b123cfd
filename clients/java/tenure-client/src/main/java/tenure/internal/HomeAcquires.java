package tenure.internal;

import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.IntFunction;
import tools.jackson.databind.JsonNode;

/**
 * Keeps duplicates apart from first attempts on the way to the home node, because a batch is
 * answered as a whole. Each acquire has its own connection while one is free. Beyond that, batches
 * go to the route for local replays first.
 */
final class HomeAcquires {
  private static final int MAX_UNBATCHED = 24;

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
  private final Lane replays;
  private volatile long lacksRouteUntil;

  HomeAcquires(IntFunction<Lane> lane) {
    unbatched = lane.apply(MAX_UNBATCHED);
    routed = lane.apply(MAX_UNBATCHED);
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
    // A node that hangs must leave the call time for another.
    long budget = Math.min(Time.SECOND, (deadline - Time.now()) / 4);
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
}
