package tenure.internal;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.http.HttpClient;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/**
 * The JDK's clients. Their connections cannot be chosen or closed one by one, so a client stands in
 * for its connections: to drop the idle ones, it is replaced. Requests in flight then finish on the
 * previous client, which is closed after the last of them.
 *
 * <p>Each client starts a thread. So the many exclusive clients are reused and not replaced, and
 * all clients share their worker threads.
 */
final class HttpClients {
  /** Each has a thread. Further requests use the shared client. */
  private static final int MAX_EXCLUSIVE = 32;

  private final Settings settings;
  private final Threads threads;
  private final Consumer<HttpClient> closer;
  private SSLContext tls;
  private HttpClient shared;

  /** For each host name, the client that reaches it at its other IP addresses. */
  private final Map<String, HttpClient> fallbacks = new HashMap<>();

  /** The clients that serve one request at a time, and so have at most one connection. */
  private final Map<HttpClient, Use> exclusive = new IdentityHashMap<>();

  /** How many requests use each shared client. A closed client would fail a request. */
  private final Map<HttpClient, Integer> borrowers = new IdentityHashMap<>();

  /** When an exclusive client was last given back. */
  private long usedAt;

  private enum Use {
    BUSY,
    CONNECTED,
    /** Its connection must respond again before it gets a command. */
    DOUBTED,
    UNCONNECTED
  }

  HttpClients(Settings settings, Threads threads) {
    this(settings, threads, HttpClient::shutdown);
  }

  HttpClients(Settings settings, Threads threads, Consumer<HttpClient> closer) {
    this.settings = settings;
    this.threads = threads;
    this.closer = closer;
  }

  /** The shared client for an address. It stays open until {@link #release}. */
  HttpClient borrow(Address address) {
    SSLContext latest = settings.tls() == null ? null : settings.tls().get();
    synchronized (this) {
      HttpClient client = of(address, latest);
      borrowers.merge(client, 1, Integer::sum);
      return client;
    }
  }

  synchronized void release(HttpClient client) {
    borrowers.computeIfPresent(client, (same, count) -> count == 1 ? null : count - 1);
    if (client != shared && !fallbacks.containsValue(client)) {
      closeUnlessBorrowed(client);
    }
  }

  private HttpClient of(Address address, SSLContext latest) {
    if (latest != tls) {
      tls = latest;
      dropIdleConnections();
    }
    if (address.ip() != null) {
      return fallbacks.computeIfAbsent(address.asciiHost(), this::buildFallback);
    }
    if (shared == null) {
      shared = build();
    }
    return shared;
  }

  /** Takes an exclusive client whose only connection has responded, or returns null. */
  synchronized HttpClient takeConnected() {
    if (Time.now() - usedAt > Overdue.DOUBT) {
      doubtExclusive();
    }
    return take(Use.CONNECTED);
  }

  /** Takes an exclusive client that must respond first, or returns null at the limit. */
  synchronized HttpClient takeUnconnected() {
    HttpClient doubted = take(Use.DOUBTED);
    HttpClient client = doubted == null ? take(Use.UNCONNECTED) : doubted;
    if (client == null && exclusive.size() < MAX_EXCLUSIVE) {
      client = build();
      exclusive.put(client, Use.BUSY);
    }
    return client;
  }

  /** Takes all exclusive clients whose connections are in doubt. */
  synchronized List<HttpClient> takeDoubted() {
    return Stream.generate(() -> take(Use.DOUBTED)).takeWhile(Objects::nonNull).toList();
  }

  private HttpClient take(Use wanted) {
    for (var entry : exclusive.entrySet()) {
      if (entry.getValue() == wanted) {
        entry.setValue(Use.BUSY);
        return entry.getKey();
      }
    }
    return null;
  }

  synchronized void giveBack(HttpClient client, boolean isConnected) {
    usedAt = Time.now();
    if (exclusive.replace(client, isConnected ? Use.CONNECTED : Use.UNCONNECTED) == null) {
      closer.accept(client);
    }
  }

  private void doubtExclusive() {
    exclusive.replaceAll((client, use) -> use == Use.CONNECTED ? Use.DOUBTED : use);
  }

  private void dropExclusive() {
    exclusive.forEach((client, use) -> {
      if (use != Use.BUSY) {
        closer.accept(client);
      }
    });
    exclusive.clear();
  }

  private HttpClient.Builder builder() {
    long timeout = Time.nanos(settings.dialTimeout());
    return HttpClient.newBuilder()
        .executor(threads::work)
        .version(HttpClient.Version.HTTP_1_1)
        .connectTimeout(Duration.ofNanos(Math.max(1, timeout)));
  }

  private HttpClient build() {
    HttpClient.Builder builder = builder();
    return (tls == null ? builder : builder.sslContext(tls)).build();
  }

  private HttpClient buildFallback(String name) {
    try {
      SSLContext named = new NamedTls(tls == null ? SSLContext.getDefault() : tls, name);
      return builder()
          .proxy(HttpClient.Builder.NO_PROXY)
          .sslContext(named)
          .sslParameters(named.getDefaultSSLParameters())
          .build();
    } catch (NoSuchAlgorithmException | IllegalArgumentException error) {
      throw new UncheckedIOException(new IOException(error));
    }
  }

  /** Later requests open new connections. */
  synchronized void dropIdleConnections() {
    dropShared();
    dropExclusive();
  }

  /** Later requests open new connections, or use one that has responded again. */
  synchronized void doubtConnections() {
    dropShared();
    doubtExclusive();
  }

  private void dropShared() {
    List<HttpClient> dropped = new ArrayList<>(fallbacks.values());
    Stream.ofNullable(shared).forEach(dropped::add);
    shared = null;
    fallbacks.clear();
    dropped.forEach(this::closeUnlessBorrowed);
  }

  private void closeUnlessBorrowed(HttpClient client) {
    if (!borrowers.containsKey(client)) {
      closer.accept(client);
    }
  }
}
