package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.UnknownHostException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import tenure.internal.Exchange.Answered;
import tenure.internal.Exchange.Failed;
import tools.jackson.databind.JsonNode;

/**
 * Sends requests. Each method blocks, and is for the client's own threads: {@code sendAsync} would
 * answer through the common pool, which a program can fill.
 *
 * <p>A node is asked for its cluster before the first request, and again after a failed one or some
 * silence. So no token goes to another cluster, and a node that only accepts connections is noticed
 * before anything was sent to it.
 */
final class Http {
  static final String SILENT = "the node is silent";

  private static final long KNOWN_FOR = 15 * Time.SECOND;

  /** After a waiter's node has failed, only a response of this age shows that a node is alive. */
  private static final long FRESH = Time.SECOND;

  private static final int DETAIL_BYTES = 200;
  private static final String OTHER_CLUSTER =
      "the node belongs to another cluster than this client: if that is intended, as after a"
          + " restart of `tenure dev`, make a new client or restart this program; else check"
          + " endpoints and clusterId";

  /** Until a JVM has had its first answer, it loads classes, which is not the node's fault. */
  private static volatile boolean isWarm;

  private final AtomicInteger coldTries = new AtomicInteger();
  private final Settings settings;
  private final Route route;
  private final Threads threads;
  private final Liveness liveness;
  private final Map<Address, Long> knownUntil = new ConcurrentHashMap<>();
  private final Map<String, CompletableFuture<Exchange>> questions = new ConcurrentHashMap<>();
  private HttpClient client;

  /** A GET if {@code body} is null. */
  record Request(String path, JsonNode body, String traceparent) {}

  /** The node that a request can go to. If {@code obstacle} is not null, it cannot. */
  record Reached(Address address, Exchange obstacle) {}

  /** Lets another thread give up a request, which closes its connection. */
  static final class Flight {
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
  }

  /** Requires a new probe of each node that has not just responded: it may be a frozen leader. */
  void doubtQuietNodes() {
    long oldest = Time.now() + KNOWN_FOR - FRESH;
    knownUntil.values().removeIf(until -> until < oldest);
  }

  /** Makes sure that a node of the cluster is behind an address, which may be its RPC port. */
  Reached reach(Address address) {
    Exchange obstacle = meet(address);
    if (obstacle instanceof Failed failed
        && failed.isNoHttp()
        && route.endpoints().contains(address)) {
      obstacle = shared("handshake " + address, () -> findHttpPort(address));
      if (obstacle == null) {
        Address http = route.httpOf(address);
        return new Reached(http, meet(http));
      }
    }
    return new Reached(address, obstacle);
  }

  private Exchange meet(Address address) {
    if (knownUntil.getOrDefault(address, 0L) > Time.now()) {
      return null;
    }
    return shared(
        "meet " + address,
        () -> {
          Exchange obstacle = check(get(address, "/v1/cluster"));
          if (obstacle == null) {
            route.hasResponded = true;
            knownUntil.put(address, Time.now() + KNOWN_FOR);
          }
          return obstacle;
        });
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
      String http = Handshake.ask(rpc, settings);
      return route.introduce(rpc, http)
          ? null
          : new Failed(false, "it names " + http + " as its HTTP address", false);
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
      questions.remove(question);
      mine.complete(answer);
    }
  }

  /** A question that a node answers at once. */
  Exchange get(Address address, String path) {
    int doublings = isWarm ? 0 : Math.min(2, coldTries.getAndIncrement());
    return get(address, path, Time.nanos(settings.dialTimeout().multipliedBy(1L << doublings)));
  }

  Exchange get(Address address, String path, long limit) {
    try {
      // Making the client takes long in a new JVM, and is not the node's fault.
      client();
    } catch (UncheckedIOException error) {
      return new Failed(false, error.getMessage(), false);
    }
    Flight flight = new Flight();
    Threads.Timer timer =
        threads.after(
            limit,
            () -> {
              route.avoid(address);
              flight.cancel("timed out");
            });
    Exchange exchange = send(address, new Request(path, null, null), flight, false);
    timer.cancel();
    return exchange;
  }

  /** Sends once. The caller cancels a flight that takes too long. */
  Exchange send(Address address, Request request, Flight flight, boolean isWatched) {
    if (isWatched) {
      liveness.watch(address, flight);
    }
    try {
      HttpResponse<byte[]> response = sendAuthenticated(address, request);
      flight.land();
      isWarm = true;
      knownUntil.replace(address, Time.now() + KNOWN_FOR);
      response.headers().firstValue("x-tenure-leader").ifPresent(this::probeLeader);
      return answered(response);
    } catch (IOException | InterruptedException | RuntimeException error) {
      String why = flight.land();
      knownUntil.remove(address);
      return why == null ? Failed.of(error) : new Failed(true, why, false);
    } finally {
      if (isWatched) {
        liveness.forget(address, flight);
      }
    }
  }

  /** A credential that is rotated without an overlap is refused before its file's next check. */
  private HttpResponse<byte[]> sendAuthenticated(Address address, Request request)
      throws IOException, InterruptedException {
    String credential = settings.credential() == null ? null : settings.credential().get();
    var response =
        client().send(build(address, request, credential), HttpResponse.BodyHandlers.ofByteArray());
    if (response.statusCode() == 401 && credential != null) {
      String latest = settings.credential().refresh();
      if (!latest.equals(credential)) {
        return client()
            .send(build(address, request, latest), HttpResponse.BodyHandlers.ofByteArray());
      }
    }
    return response;
  }

  /** In the background: behind a balancer, the leader's own address may drop packets. */
  private void probeLeader(String name) {
    Address leader = route.startProbe(name);
    if (leader != null) {
      threads.send(() -> route.endProbe(name, leader, meet(leader) == null));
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

  private static Answered answered(HttpResponse<byte[]> response) {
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
        response.headers().firstValue("x-tenure-leader").orElse(""));
  }

  private HttpClient client() {
    return client(settings.tls() == null ? null : settings.tls().get());
  }

  /** After a change of the CA, requests in flight finish on the previous client. */
  private synchronized HttpClient client(SSLContext tls) {
    if (client != null && tls != null && client.sslContext() != tls) {
      client = null;
    }
    if (client == null) {
      HttpClient.Builder builder =
          HttpClient.newBuilder()
              .version(HttpClient.Version.HTTP_1_1)
              .connectTimeout(Duration.ofNanos(Math.max(1, Time.nanos(settings.dialTimeout()))));
      client = (tls == null ? builder : builder.sslContext(tls)).build();
    }
    return client;
  }

  /** Lets the connections go. A lease that is still held opens new ones. */
  synchronized void disconnect() {
    // Before Java 21, only the garbage collector closes a client.
    if (client instanceof AutoCloseable closeable) {
      threads.send(
          () -> {
            try {
              closeable.close();
            } catch (Exception error) {
              throw new IllegalStateException("HttpClient.close declares no exception", error);
            }
          });
    }
    client = null;
  }
}
