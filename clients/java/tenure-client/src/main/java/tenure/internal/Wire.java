package tenure.internal;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tenure.Health;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;

/**
 * The way to one cluster.
 *
 * <p>A node refuses the commands of holders last, so they share no batch with acquires. Heartbeats
 * wait behind nothing else.
 */
public final class Wire {
  private static final int WAITS = 32;

  /** A far leader keeps each request for a round trip, and the next must not queue behind it. */
  private static final int HOME_ENDINGS = 32;

  /**
   * A waiter that polls is not in the leader's queue, so locks have many more. They leave most file
   * descriptors to heartbeats and to the program.
   */
  private static final int LOCK_WAITS = Math.min(1024, openFileLimit() / 4);

  final Route route;
  final Home home;
  final HomeAcquires homeAcquires;
  private final WaitRoom waits;
  private final WaitRoom lockWaits;
  private final Threads threads = new Threads();
  final Http http;

  /** The home node has its own lanes, so that neither it nor the leader holds up the other. */
  private final Lanes homeLanes;

  private final Lanes leaderLanes;

  private record Lanes(Lane acquires, Lane endings, Lane heartbeats, Lane others) {}

  /** The first node that gave the wanted answer; or null, and what each has said instead. */
  record Found(Address node, String obstacles) {}

  public Wire(Settings settings) {
    route = new Route(settings);
    http = new Http(settings, route, threads);
    home = new Home(settings.region(), this);
    homeAcquires = new HomeAcquires(this::lane);
    Lane endings = new Lane(route, http, threads, HOME_ENDINGS, HOME_ENDINGS);
    homeLanes = new Lanes(lane(8), endings, lane(8), lane(16));
    leaderLanes = new Lanes(lane(8), lane(8), lane(8), lane(16));
    waits = new WaitRoom(lane(WAITS), WAITS);
    lockWaits = new WaitRoom(lane(LOCK_WAITS), LOCK_WAITS);
  }

  private static int openFileLimit() {
    try {
      Matcher limit =
          Pattern.compile("Max open files +(\\d{1,9}) ")
              .matcher(Files.readString(Path.of("/proc/self/limits")));
      return limit.find() ? Integer.parseInt(limit.group(1)) : Integer.MAX_VALUE;
    } catch (IOException notLinux) {
      return Integer.MAX_VALUE;
    }
  }

  private Lane lane(int connections) {
    return new Lane(route, http, threads, connections, Lane.EAGER);
  }

  public Threads threads() {
    return threads;
  }

  /** Sends a call, with retries. The future is completed on a thread that must not block. */
  public CompletableFuture<Reply> deliver(Call call, Limits limits) {
    return new Delivery(this, call, limits).start();
  }

  public CompletableFuture<Health> health() {
    return askAll("/readyz", answer -> answer.status() == 200)
        .thenApply(found ->
            found.node() == null
                ? new Health(false, found.obstacles())
                : new Health(true, found.node() + " is ready"));
  }

  public boolean hasAnyNodeResponded() {
    return route.hasResponded;
  }

  public boolean hasEndpointsOf(Wire other) {
    return Set.copyOf(route.configured()).equals(Set.copyOf(other.route.configured()));
  }

  public void disconnect() {
    http.disconnect();
  }

  WaitRoom waitsOf(Call call) {
    return call.isOfLock() ? lockWaits : waits;
  }

  Lane laneOf(Call call, boolean isHome) {
    Lanes lanes = isHome ? homeLanes : leaderLanes;
    if (!call.fitsBatch()) {
      return lanes.others();
    }
    return switch (call.kind()) {
      case ACQUIRE -> lanes.acquires();
      case HEARTBEAT -> lanes.heartbeats();
      default -> lanes.endings();
    };
  }

  /** Asks all endpoints at once. */
  CompletableFuture<Found> askAll(String path, Predicate<Answered> isWanted) {
    CompletableFuture<Found> found = new CompletableFuture<>();
    List<String> obstacles = new CopyOnWriteArrayList<>();
    List<Address> endpoints = route.endpoints();
    for (Address endpoint : endpoints) {
      threads.send(() -> {
        Dialer.Reached reached = http.dialer.reach(route.httpOf(endpoint));
        if (reached.obstacle() instanceof Failed) {
          // The first request of a JVM may be slow by itself.
          reached = http.dialer.reach(endpoint);
        }
        Address node = reached.address();
        Exchange exchange = reached.obstacle() == null ? http.get(node, path) : reached.obstacle();
        if (exchange instanceof Answered answer
            && reached.obstacle() == null
            && isWanted.test(answer)) {
          found.complete(new Found(node, ""));
          return;
        }
        obstacles.add(
            node
                + ": "
                + (exchange instanceof Answered answer
                    ? Json.textOrEmpty(answer.body(), "detail")
                    : ((Failed) exchange).why()));
        if (obstacles.size() == endpoints.size()) {
          found.complete(new Found(null, String.join("; ", obstacles)));
        }
      });
    }
    return found;
  }
}
