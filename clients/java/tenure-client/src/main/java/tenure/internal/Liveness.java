package tenure.internal;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import tenure.internal.Exchange.Answered;

/**
 * Probes the nodes at which requests are waiting, because a frozen node looks like a long wait. All
 * waiters share one probe per node and second.
 *
 * <p>A missed probe alone may be the fault of a slow link or a busy client. So the waiters leave a
 * node early only if another node responds, and does not name the silent node as its leader.
 */
final class Liveness {
  private static final long INTERVAL = Time.SECOND;

  /** How long a node may stay silent if no other node confirms the suspicion. */
  private static final long SILENCE = 10 * Time.SECOND;

  private final Http http;
  private final Route route;
  private final Threads threads;
  private final long suspectAfter;
  private final long giveUpAfter;
  private final Map<Address, Node> watched = new HashMap<>();
  private final Set<Address> probing = new HashSet<>();
  private boolean isTicking;

  private static final class Node {
    final Set<Http.Flight> flights = new HashSet<>();

    /** When the oldest unanswered probe began, or null. */
    Long silentSince;
  }

  Liveness(Http http, Route route, Threads threads, long suspectAfter) {
    this.http = http;
    this.route = route;
    this.threads = threads;
    this.suspectAfter = suspectAfter;
    giveUpAfter = Math.max(SILENCE, suspectAfter);
  }

  /** Cancels the flight if its node stops responding, until {@link #forget}. */
  synchronized void watch(Address address, Http.Flight flight) {
    watched.computeIfAbsent(address, absent -> new Node()).flights.add(flight);
    if (!isTicking) {
      isTicking = true;
      threads.after(INTERVAL, this::tick);
    }
  }

  synchronized void forget(Address address, Http.Flight flight) {
    Node node = watched.get(address);
    if (node != null && node.flights.remove(flight) && node.flights.isEmpty()) {
      watched.remove(address);
    }
  }

  private synchronized void tick() {
    silentFor(giveUpAfter).forEach(this::evacuate);
    isTicking = !watched.isEmpty();
    if (!isTicking) {
      return;
    }
    if (!silentFor(suspectAfter).isEmpty()) {
      route.endpoints().stream()
          .map(route::httpOf)
          .filter(other -> !watched.containsKey(other))
          .forEach(other -> probe(other, false));
    }
    watched.forEach((address, node) -> {
      if (node.silentSince == null) {
        node.silentSince = Time.now();
      }
      probe(address, true);
    });
    threads.after(INTERVAL, this::tick);
  }

  private void probe(Address address, boolean isKnown) {
    if (probing.add(address)) {
      threads.send(() -> {
        Exchange response = Exchange.LATE;
        try {
          // An endpoint that no request has used yet may be an RPC port.
          Dialer.Reached reached =
              isKnown ? new Dialer.Reached(address, null) : http.dialer.reach(address);
          if (reached.obstacle() == null) {
            response = http.get(reached.address(), "/livez", giveUpAfter);
          }
        } finally {
          probed(address, response);
        }
      });
    }
  }

  private synchronized void probed(Address address, Exchange response) {
    probing.remove(address);
    if (response instanceof Answered answer) {
      Node node = watched.get(address);
      if (node != null) {
        node.silentSince = null;
      }
      for (Address suspect : silentFor(suspectAfter)) {
        if (!suspect.hasName(answer.leader())) {
          evacuate(suspect);
        }
      }
    }
  }

  private List<Address> silentFor(long length) {
    List<Address> silent = new ArrayList<>();
    watched.forEach((address, node) -> {
      if (node.silentSince != null && Time.now() - node.silentSince >= length) {
        silent.add(address);
      }
    });
    return silent;
  }

  private void evacuate(Address address) {
    route.avoid(address);
    watched.remove(address).flights.forEach(flight -> flight.cancel(Http.SILENT));
  }
}
