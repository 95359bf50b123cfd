package tenure.internal;

import static java.util.concurrent.CompletableFuture.supplyAsync;

import java.io.IOException;
import java.net.http.HttpClient;
import java.security.GeneralSecurityException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.Function;
import java.util.function.Supplier;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;

/**
 * Finds out whether requests can go to an address. Its methods block, like those of {@link Http}.
 *
 * <p>A node is asked for its cluster before the first request, and again after a failed one or some
 * silence. So no token goes to another cluster, and a node that only accepts connections is noticed
 * before anything was sent to it.
 */
final class Dialer {
  private static final long KNOWN_FOR = 15 * Time.SECOND;

  /** After a waiter's node has failed, only a response of this age shows that a node is alive. */
  private static final long FRESH = Time.SECOND;

  /** The maximum of an address's probes in flight, and of redials. Each takes a thread. */
  private static final int MAX_PROBES = 4;

  private static final String OTHER_CLUSTER =
      "the node belongs to another cluster than this client: if that is intended, as after a"
          + " restart of `tenure dev`, make a new client or restart this program; else check"
          + " endpoints and clusterId";

  private static final String MAYBE_GATEWAY =
      "it gets no credential, because it has not shown that it is a node, and a gateway could route"
          + " its IP address to another cluster: list a host name for each gateway in endpoints";

  private final Settings settings;
  private final Route route;
  private final Threads threads;
  private final Http http;
  private final HttpClients clients;
  final OverdueWatch overdue;
  private final Map<Address, Long> knownUntil = new ConcurrentHashMap<>();
  private final Map<String, CompletableFuture<Exchange>> questions = new ConcurrentHashMap<>();
  private final Map<Address, CompletableFuture<Reached>> dials = new ConcurrentHashMap<>();
  private final Map<Address, Semaphore> probes = new ConcurrentHashMap<>();
  private final Semaphore redials = new Semaphore(MAX_PROBES);

  /** The addresses whose last status was of this cluster. Others say nothing about its leader. */
  private final Set<Address> members = ConcurrentHashMap.newKeySet();

  /**
   * The node that a request can go to. If {@code obstacle} is not null, it cannot.
   *
   * @param exclusive the client to send with, or null for the shared one
   */
  record Reached(Address address, Exchange obstacle, HttpClient exclusive) {
    Reached(Address address, Exchange obstacle) {
      this(address, obstacle, null);
    }
  }

  Dialer(Settings settings, Route route, Threads threads, Http http, HttpClients clients) {
    this.settings = settings;
    this.route = route;
    this.threads = threads;
    this.http = http;
    this.clients = clients;
    overdue = new OverdueWatch(this, route, threads);
  }

  void responded(Address address) {
    knownUntil.replace(address, Time.now() + KNOWN_FOR);
  }

  void failed(Address address) {
    knownUntil.remove(address);
  }

  boolean isMember(Address address) {
    return members.contains(address);
  }

  /** Requires a new probe of each node that has not just responded: it may be a frozen leader. */
  void doubtQuietNodes() {
    long oldest = Time.now() + KNOWN_FOR - FRESH;
    knownUntil.values().removeIf(until -> until < oldest);
  }

  /** Makes sure that a node of the cluster is behind an address, which may be its RPC port. */
  Reached reach(Address address) {
    return reach(address, this::meet);
  }

  private Reached reach(Address address, Function<Address, Exchange> meet) {
    Exchange obstacle = meet.apply(address);
    if (obstacle instanceof Failed failed
        && failed.isNoHttp()
        && route.endpoints().contains(address)) {
      obstacle = shared("handshake " + address, () -> findHttpPort(address));
      if (obstacle == null) {
        Address port = route.httpOf(address);
        return new Reached(port, meet.apply(port));
      }
    }
    if (obstacle instanceof Failed && address.ip() == null) {
      findFallbacks(address);
    } else if (obstacle instanceof Failed) {
      // It finds no others, or two failing fallbacks would bring each other back for good.
      route.discardFallback(address);
    }
    return new Reached(address, obstacle);
  }

  /** As {@link #reach}, for a command, which may get another endpoint if this one is slow. */
  Reached reachSoon(Address address) {
    // The node of a region that is cut off would respond before a distant leader.
    if (settings.region() != null) {
      return reach(address);
    }
    // A balancer may give any new connection to a silent node, and a request there would have no
    // reason to leave. So the request gets a connection that has responded.
    boolean isInDoubt =
        overdue.isInDoubt(address) && route.isOnlyEndpoint(address) && members.contains(address);
    HttpClient connected = isInDoubt ? clients.takeConnected() : null;
    if (connected != null || (!isInDoubt && isKnown(address))) {
      return new Reached(address, null, connected);
    }
    Failed unprepared = http.prepare(address);
    HttpClient exclusive = isInDoubt && unprepared == null ? clients.takeUnconnected() : null;
    if (unprepared != null || (exclusive == null && isKnown(address))) {
      return new Reached(address, unprepared);
    }
    return race(address, dial(address, exclusive));
  }

  /** A slow dial goes on beside its rivals, and the first to succeed wins. */
  private Reached race(Address address, CompletableFuture<Reached> dial) {
    CompletableFuture<Reached> first = dial.copy();
    Runnable rivals = () -> dialRivals(address, first);
    Threads.Timer slow = threads.after(overdue.headStart(address), () -> threads.send(rivals));
    Reached winner = first.join();
    slow.cancel();
    if (winner != dial.getNow(null)) {
      overdue.doubt(address);
      route.leave(address, 0);
      offer(dial, first);
    }
    return winner;
  }

  private void offer(CompletableFuture<Reached> dial, CompletableFuture<Reached> first) {
    dial.thenAccept(reached -> {
      if (reached.obstacle() == null && !first.complete(reached)) {
        http.giveBack(reached, true);
      }
    });
  }

  /** Dials the other endpoints, or else the only one again. */
  private void dialRivals(Address address, CompletableFuture<Reached> first) {
    findFallbacks(address);
    List<Address> others = route.otherThan(address);
    others.forEach(other -> offer(dial(other, null), first));
    if (others.isEmpty()) {
      // All connections in doubt may be silent, but of two new ones in a row at most one.
      clients.takeDoubted().forEach(doubted -> offer(dial(address, doubted), first));
      for (int turn = 0; turn < 2 && redials.tryAcquire(); turn++) {
        var redial = dial(address, clients.takeUnconnected());
        offer(redial.whenComplete((reached, error) -> redials.release()), first);
      }
    }
  }

  /** Dials in the background. Without an exclusive client, all callers share one dial. */
  private CompletableFuture<Reached> dial(Address address, HttpClient exclusive) {
    if (exclusive != null) {
      return supplyAsync(() -> reachExclusively(address, exclusive), threads::send);
    }
    Supplier<Reached> dial = () -> reach(address, any -> greet(any, null));
    return dials.compute(
        address,
        (same, last) -> last == null || last.isDone() ? supplyAsync(dial, threads::send) : last);
  }

  private Reached reachExclusively(Address address, HttpClient exclusive) {
    Exchange obstacle = greet(address, exclusive);
    if (obstacle != null) {
      clients.giveBack(exclusive, false);
    }
    return new Reached(address, obstacle, obstacle == null ? exclusive : null);
  }

  /** Adds the other IP addresses of an endpoint's host name to the route. */
  void findFallbacks(Address address) {
    Address endpoint = address.withoutIp();
    // The program's own context may verify certificates in a way that this client cannot know.
    boolean isVerifiable = !(endpoint.tls() && settings.isTlsSupplied());
    if (isVerifiable && route.configured().contains(endpoint)) {
      route.setFallbacks(endpoint, endpoint.fallbacks());
    }
  }

  /** Asks an address for the leader, on behalf of an overdue request. */
  void probe(Address address) {
    Semaphore room = probes.computeIfAbsent(address, absent -> new Semaphore(MAX_PROBES));
    if (!room.tryAcquire()) {
      return;
    }
    try {
      if (members.contains(address)) {
        http.ask(address);
      } else {
        // It is not shared, because behind a balancer it may reach another node than the last one.
        reach(address, unknown -> greet(unknown, null));
      }
    } finally {
      room.release();
    }
  }

  void doubtConnections() {
    clients.doubtConnections();
  }

  /** A call that looks for another endpoint then skips the leader that was replaced. */
  void leaveLeader(String name) {
    Address replaced = route.named(name);
    if (replaced != null) {
      route.avoid(replaced);
    }
  }

  private boolean isKnown(Address address) {
    return knownUntil.getOrDefault(address, 0L) > Time.now();
  }

  Exchange meet(Address address) {
    return isKnown(address) ? null : shared("meet " + address, () -> greet(address, null));
  }

  /** Checks the cluster of an address. Returns the obstacle, or null. */
  private Exchange greet(Address address, HttpClient exclusive) {
    boolean wasWarm = Http.isWarm;
    long began = Time.now();
    long limit = http.promptLimit();
    Exchange stranger = checkFallback(address, limit);
    if (stranger != null) {
      return stranger;
    }
    var request = new Http.Request("/v1/cluster", null, null);
    Exchange status = http.get(new Reached(address, null, exclusive), request, limit);
    Exchange obstacle = check(status);
    if (obstacle == null) {
      route.hasResponded = true;
      knownUntil.put(address, Time.now() + KNOWN_FOR);
      members.add(address);
      overdue.responded(address, began, ((Answered) status).leader());
      if (wasWarm) {
        overdue.connected(address, Time.now() - began);
      }
    } else if (status instanceof Answered) {
      members.remove(address);
    }
    return obstacle;
  }

  /**
   * A request to a fallback has the IP address as its Host, which a gateway may route to another
   * site or cluster. So a fallback gets the credential only if it has a node's certificate, and has
   * responded like a node without the credential. The node counts that as a failed login, and
   * forgets it at the request that follows.
   */
  private Exchange checkFallback(Address address, long limit) {
    if (address.ip() == null || settings.credential() == null) {
      return null;
    }
    Exchange status = http.get(new Reached(address, null), Http.ANONYMOUS_STATUS, limit);
    if (!(status instanceof Answered answer)) {
      return check(status);
    }
    String cluster = answer.certifiedCluster();
    // A node pauses an address at which other callers have failed to log in.
    boolean isNode =
        !cluster.isEmpty()
            && (answer.isRefused()
                ? Set.of("unauthenticated", "overloaded").contains(answer.code())
                : answer.body().has("cluster_id"));
    if (isNode && route.mayBeCluster(cluster)) {
      return null;
    }
    members.remove(address);
    return new Failed(false, isNode ? OTHER_CLUSTER : MAYBE_GATEWAY, false);
  }

  private Exchange check(Exchange status) {
    if (status instanceof Failed failed) {
      return new Failed(false, failed.why(), failed.isNoHttp());
    }
    Answered answer = (Answered) status;
    if (answer.isRefused()) {
      // The credential may not see the status. But only the cluster that made it knows it.
      return answer.code().equals("permission_denied") ? null : answer;
    }
    String cluster = Json.textOrEmpty(answer.body(), "cluster_id");
    if (Json.textOrEmpty(answer.body(), "detail").contains(Handshake.ONLY_TLS)) {
      return new Failed(false, Handshake.EXPECTS_TLS, false);
    }
    if (cluster.isEmpty()) {
      return new Failed(
          false,
          "it answered " + answer.status() + ", and is not a Tenure node: " + Handshake.ADVICE,
          false,
          answer.isDenial());
    }
    return route.belongs(cluster, Json.textOrEmpty(answer.body(), "incarnation"))
        ? null
        : new Failed(false, OTHER_CLUSTER, false);
  }

  private Exchange findHttpPort(Address rpc) {
    try {
      String port = Handshake.ask(rpc, settings);
      return route.introduce(rpc, port)
          ? null
          : new Failed(false, "it names " + port + " as its HTTP address", false);
    } catch (IOException | GeneralSecurityException | RuntimeException error) {
      return new Failed(false, Failed.of(error).why(), false);
    }
  }

  /** All who have the same question at the same time share its answer. */
  private Exchange shared(String question, Supplier<Exchange> ask) {
    CompletableFuture<Exchange> mine = new CompletableFuture<>();
    CompletableFuture<Exchange> asked = questions.putIfAbsent(question, mine);
    if (asked != null) {
      return asked.join();
    }
    Exchange answer = Exchange.LATE;
    try {
      answer = ask.get();
      return answer;
    } finally {
      questions.remove(question, mine);
      mine.complete(answer);
    }
  }
}
