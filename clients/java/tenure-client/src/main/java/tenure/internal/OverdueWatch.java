package tenure.internal;

import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import tenure.internal.Overdue.Pending;
import tenure.internal.Overdue.Step;

/** Applies {@link Overdue} to the requests in flight, which share one timer. */
final class OverdueWatch {
  private final Overdue rules = new Overdue();
  private final Map<Pending, Http.Flight> flights = new IdentityHashMap<>();
  private final Map<Address, String> named = new ConcurrentHashMap<>();
  private final Dialer dialer;
  private final Route route;
  private final Threads threads;
  private Threads.Timer timer = Threads.Timer.NONE;
  private long sweepAt = Long.MAX_VALUE;

  OverdueWatch(Dialer dialer, Route route, Threads threads) {
    this.dialer = dialer;
    this.route = route;
    this.threads = threads;
  }

  /** With {@code mayResend}, cancels the flight if it should be resent, until {@link #forget}. */
  synchronized Pending watch(
      Address address, Http.Flight flight, boolean isWait, boolean mayResend) {
    Pending request = rules.request(address, isWait, Time.now());
    request.isHome = flight.isHome;
    if (mayResend) {
      flights.put(request, flight);
      sweepBy(request.lookAt);
    }
    return request;
  }

  synchronized void forget(Pending request, boolean isAnswered) {
    flights.remove(request);
    if (isAnswered) {
      rules.answered(request, Time.now());
    }
  }

  /** Notes a response of a node of the cluster, or of its gateway. */
  synchronized void responded(Address address, long sentAt, String leader) {
    if (!leader.isEmpty()) {
      named.put(address, leader);
    }
    String replaced = rules.responded(address, sentAt, leader, Time.now());
    if (replaced != null) {
      // Before any request is resent.
      dialer.leaveLeader(replaced);
    }
  }

  /** The last leader that an address has named, or an empty string. */
  String namedBy(Address address) {
    return named.getOrDefault(address, "");
  }

  synchronized void connected(Address address, long setup) {
    rules.connected(address, setup);
  }

  synchronized boolean isInDoubt(Address address) {
    return rules.isInDoubt(address, Time.now());
  }

  synchronized void doubt(Address address) {
    rules.doubt(address, Time.now());
  }

  synchronized long headStart(Address address) {
    return rules.headStart(address);
  }

  private void sweepBy(long due) {
    if (due < sweepAt) {
      timer.cancel();
      sweepAt = due;
      timer = threads.after(due - Time.now(), this::sweep);
    }
  }

  private synchronized void sweep() {
    long now = Time.now();
    long next = Long.MAX_VALUE;
    for (var entries = flights.entrySet().iterator(); entries.hasNext(); ) {
      var entry = entries.next();
      Pending request = entry.getKey();
      if (request.lookAt <= now && leaves(request.address, rules.look(request, now))) {
        if (rules.drops(now)) {
          // Before the request is resent.
          dialer.doubtConnections();
        }
        entry.getValue().cancel(Http.SILENT);
        entries.remove();
      } else {
        next = Math.min(next, request.lookAt);
      }
    }
    sweepAt = Long.MAX_VALUE;
    // Many overdue requests must not keep the timer thread busy.
    sweepBy(Math.max(next, now + Overdue.MIN_GAP / 5));
  }

  private boolean leaves(Address address, Step step) {
    if (step == Step.ASK_AND_PROBE) {
      threads.send(() -> dialer.probe(address));
    }
    if (step == Step.ASK_AND_PROBE || step == Step.ASK) {
      threads.send(() -> askOtherThan(address, step == Step.ASK_AND_PROBE));
    }
    return step == Step.LEAVE;
  }

  private void askOtherThan(Address address, boolean isProbed) {
    dialer.findFallbacks(address);
    List<Address> others = route.otherThan(address);
    if (!others.isEmpty()) {
      dialer.probe(choose(others));
    } else if (!isProbed) {
      // A single address may lead to any node.
      dialer.probe(address);
    }
  }

  private synchronized Address choose(List<Address> others) {
    return rules.choose(others, Time.now());
  }
}
