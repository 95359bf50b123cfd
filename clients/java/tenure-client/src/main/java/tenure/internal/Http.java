package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.UnknownHostException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.internal.Dialer.Reached;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;
import tools.jackson.databind.JsonNode;

/**
 * Sends requests. Each method blocks, and is for the client's own threads: {@code sendAsync} would
 * answer through the common pool, which a program can fill.
 */
final class Http {
  static final String SILENT = "the node is silent";

  private static final int DETAIL_BYTES = 200;

  /** Its failure is not held against the node, which may only be slow. */
  private static final Request QUESTION = new Request("/livez", null, null);

  /** The only request that is sent without the credential. */
  static final Request ANONYMOUS_STATUS = new Request("/v1/cluster", null, null);

  /** Until a JVM has had its first answer, it loads classes, which is not the node's fault. */
  static volatile boolean isWarm;

  private final AtomicInteger coldTries = new AtomicInteger();
  private final Settings settings;
  private final Route route;
  private final Threads threads;
  private final Liveness liveness;
  private final OverdueWatch overdue;
  private final HttpClients clients;
  final Dialer dialer;

  /** A GET if {@code body} is null. */
  record Request(String path, JsonNode body, String traceparent) {}

  /** Lets another thread give up a request, which closes its connection. */
  static final class Flight {
    /** Whether it goes to the home node. */
    boolean isHome;

    private Thread sender = Thread.currentThread();
    private String whyCancelled;

    synchronized void cancel(String why) {
      if (sender != null) {
        whyCancelled = why;
        sender.interrupt();
      }
    }

    /** Returns why it was cancelled, or null. */
    private synchronized String land() {
      sender = null;
      Thread.interrupted();
      return whyCancelled;
    }
  }

  Http(Settings settings, Route route, Threads threads) {
    this.settings = settings;
    this.route = route;
    this.threads = threads;
    liveness = new Liveness(this, route, threads, Time.nanos(settings.dialTimeout()));
    clients = new HttpClients(settings, threads);
    dialer = new Dialer(settings, route, threads, this, clients);
    overdue = dialer.overdue;
  }

  /** Frees the exclusive client of a request that has ended, or was not sent. */
  void giveBack(Reached reached, boolean isConnected) {
    if (reached.exclusive() != null) {
      clients.giveBack(reached.exclusive(), isConnected);
    }
  }

  /** A question that a node answers at once. */
  Exchange get(Address address, String path) {
    return get(address, path, promptLimit());
  }

  long promptLimit() {
    int doublings = isWarm ? 0 : Math.min(2, coldTries.getAndIncrement());
    return Time.nanos(settings.dialTimeout().multipliedBy(1L << doublings));
  }

  /** Asks for the leader, on behalf of an overdue request. */
  void ask(Address address) {
    get(address, QUESTION, 2 * promptLimit());
  }

  Exchange get(Address address, String path, long limit) {
    return get(address, new Request(path, null, null), limit);
  }

  private Exchange get(Address address, Request request, long limit) {
    long began = Time.now();
    Exchange exchange = get(new Reached(address, null), request, limit);
    if (exchange instanceof Answered answer && dialer.isMember(address)) {
      overdue.responded(address, began, answer.leader());
    }
    return exchange;
  }

  Exchange get(Reached to, Request request, long limit) {
    Failed unprepared = prepare(to.address());
    if (unprepared != null) {
      return unprepared;
    }
    Flight flight = new Flight();
    Threads.Timer timer =
        threads.after(
            limit,
            () -> {
              if (request != QUESTION) {
                route.avoid(to.address());
              }
              flight.cancel("timed out");
            });
    Exchange exchange = exchange(to, request, flight);
    timer.cancel();
    return exchange;
  }

  /** Making the client takes long in a new JVM, and is not the node's fault. */
  Failed prepare(Address address) {
    try {
      clients.release(clients.borrow(address));
      return null;
    } catch (UncheckedIOException error) {
      return new Failed(false, error.getMessage(), false);
    }
  }

  /**
   * Sends once. The caller cancels a flight that takes too long.
   *
   * @param isWatched whether {@link Liveness} watches it, too
   * @param mayResend whether {@link Overdue} may cancel it
   */
  Exchange send(
      Reached to,
      Request request,
      Flight flight,
      boolean isWait,
      boolean isWatched,
      boolean mayResend) {
    Address address = to.address();
    if (isWatched) {
      liveness.watch(address, flight);
    }
    Overdue.Pending pending = overdue.watch(address, flight, isWait, mayResend);
    Exchange exchange = null;
    try {
      exchange = exchange(to, request, flight);
      if (exchange instanceof Answered answer) {
        overdue.responded(address, pending.sentAt, answer.leader());
      }
      return exchange;
    } finally {
      overdue.forget(pending, exchange instanceof Answered);
      giveBack(to, exchange instanceof Answered);
      if (isWatched) {
        liveness.forget(address, flight);
      }
    }
  }

  private Exchange exchange(Reached to, Request request, Flight flight) {
    try {
      HttpResponse<byte[]> response = sendAuthenticated(to, request);
      flight.land();
      isWarm = true;
      dialer.responded(to.address());
      response.headers().firstValue("x-tenure-leader").ifPresent(this::probeLeader);
      return answered(
          response, request == ANONYMOUS_STATUS ? NodeCertificate.clusterOf(response) : "");
    } catch (IOException | InterruptedException | RuntimeException error) {
      String why = flight.land();
      if (request != QUESTION) {
        dialer.failed(to.address());
      }
      return why == null ? Failed.of(error) : new Failed(true, why, false);
    }
  }

  /** A credential that is rotated without an overlap is refused before its file's next check. */
  private HttpResponse<byte[]> sendAuthenticated(Reached to, Request request)
      throws IOException, InterruptedException {
    boolean isAnonymous = settings.credential() == null || request == ANONYMOUS_STATUS;
    String credential = isAnonymous ? null : settings.credential().get();
    var response = sendWith(credential, to, request);
    if (response.statusCode() == 401 && credential != null) {
      String latest = settings.credential().refresh();
      if (!latest.equals(credential)) {
        return sendWith(latest, to, request);
      }
    }
    return response;
  }

  private HttpResponse<byte[]> sendWith(String credential, Reached to, Request request)
      throws IOException, InterruptedException {
    HttpRequest built = build(to.address(), request, credential);
    if (to.exclusive() != null) {
      return to.exclusive().send(built, HttpResponse.BodyHandlers.ofByteArray());
    }
    HttpClient client = clients.borrow(to.address());
    try {
      return client.send(built, HttpResponse.BodyHandlers.ofByteArray());
    } finally {
      clients.release(client);
    }
  }

  /** In the background: behind a balancer, the leader's own address may drop packets. */
  private void probeLeader(String name) {
    Address leader = route.startProbe(name);
    if (leader != null) {
      threads.send(() -> route.endProbe(name, leader, dialer.meet(leader) == null));
    }
  }

  private static HttpRequest build(Address address, Request request, String credential)
      throws UnknownHostException {
    HttpRequest.Builder builder = HttpRequest.newBuilder(address.uri(request.path()));
    if (credential != null) {
      builder.header("authorization", "Bearer " + credential);
    }
    if (request.traceparent() != null) {
      builder.header("traceparent", request.traceparent());
    }
    if (request.body() != null) {
      builder
          .header("content-type", "application/json")
          .POST(HttpRequest.BodyPublishers.ofByteArray(Json.write(request.body())));
    }
    return builder.build();
  }

  private static Answered answered(HttpResponse<byte[]> response, String certifiedCluster) {
    byte[] bytes = response.body();
    JsonNode body = Json.read(bytes);
    if (!body.isObject() || body.isEmpty()) {
      body =
          Json.object()
              .put(
                  "detail",
                  new String(bytes, 0, Math.min(bytes.length, DETAIL_BYTES), UTF_8).strip());
    }
    long retryAfter =
        response
            .headers()
            .firstValue("retry-after")
            .filter(text -> text.matches("[0-9]{1,9}"))
            .map(Long::parseLong)
            .orElse(0L);
    return new Answered(
        response.statusCode(),
        body,
        retryAfter * Time.SECOND,
        response.headers().firstValue("x-tenure-region").orElse(""),
        response.headers().firstValue("x-tenure-leader").orElse(""),
        response.headers().firstValue("x-tenure-timed-out").orElse("").equals("true"),
        certifiedCluster);
  }

  void disconnect() {
    clients.dropIdleConnections();
  }
}
