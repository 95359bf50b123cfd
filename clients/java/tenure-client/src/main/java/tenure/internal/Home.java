package tenure.internal;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import tenure.InvalidArgumentException;
import tenure.internal.Exchange.Answered;

/**
 * The home node: the nearest node of the client's region. It may know the result of a duplicate,
 * and learns of a commit before the leader could tell it. So it gets the first send of each call.
 */
final class Home {
  private final String region;
  private final Wire wire;
  private final CompletableFuture<Void> firstSearch = new CompletableFuture<>();
  private volatile Address node;
  private final Avoidance avoidance = new Avoidance();

  /** Without a region, it finds no node. */
  Home(String region, Wire wire) {
    if (region != null && !region.matches("[a-z0-9-]{1,63}")) {
      throw new InvalidArgumentException("region", "must be 1 to 63 characters of a-z, 0-9 and -");
    }
    this.region = region;
    this.wire = wire;
  }

  boolean hasRegion() {
    return region != null;
  }

  /** Gives the node, or null. Calls wait only for the first search, and at most {@code budget}. */
  void find(long budget, Consumer<Address> then) {
    if (region != null && node == null && mayStartSearch()) {
      wire.askAll("/livez", this::isUsable)
          .thenAccept(found -> {
            take(found.node());
            firstSearch.complete(null);
          });
    }
    if (region == null || firstSearch.isDone()) {
      then.accept(node);
    } else {
      CompletableFuture<Void> waited = firstSearch.copy();
      wire.threads().after(budget, () -> waited.complete(null));
      waited.thenRun(() -> then.accept(node));
    }
  }

  private synchronized boolean mayStartSearch() {
    return avoidance.beginSearch(Time.now());
  }

  /** A node that is still cut off names no leader, and would hold completes. */
  private synchronized boolean isUsable(Answered probe) {
    return probe.region().equals(region) && !(avoidance.wasLeft() && probe.leader().isEmpty());
  }

  private synchronized void take(Address found) {
    if (found != null) {
      node = found;
      avoidance.found(Time.now());
    }
  }

  /** The last leader that a node has named, or an empty string. */
  String leaderOf(Address address) {
    return wire.http.dialer.overdue.namedBy(address);
  }

  /** Sends nothing to a node until the next search. Its failure has taken {@code cost}. */
  synchronized void leave(Address address, long cost) {
    if (address.equals(node)) {
      node = null;
      avoidance.leave(cost, Time.now());
    }
  }
}
