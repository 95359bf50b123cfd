package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import tenure.internal.Defaults;
import tenure.internal.Secret;
import tenure.internal.Secrets;
import tenure.internal.Settings;
import tenure.internal.Text;
import tenure.internal.Time;

/**
 * Configures and creates a {@link Tenure} client. A setting that you omit comes from its {@code
 * TENURE_*} environment variable, if it has one, or has a default.
 */
public final class TenureBuilder {

  final List<Consumer<Event>> listeners = new ArrayList<>();
  final List<Consumer<ResultWarning>> resultListeners = new ArrayList<>();
  final List<Consumer<CallReport>> callListeners = new ArrayList<>();
  final List<Consumer<String>> fallbackListeners = new ArrayList<>();
  Duration timeout = Defaults.TIMEOUT;
  Duration sendTimeout = Defaults.SEND_TIMEOUT;
  Duration recordWithin = Defaults.RECORD_WITHIN;
  Duration closeTimeout = Duration.ofSeconds(3);
  Duration fallbackTimeout = Duration.ofSeconds(1);
  Duration fallbackCooldown = Duration.ofSeconds(5);
  int fallbackLimit = 32;
  Supplier<String> traceparent;
  Executor executor;
  private Duration dialTimeout = Defaults.DIAL_TIMEOUT;
  private Map<String, String> environment = System.getenv();
  private List<String> endpoints = List.of();
  private boolean followLeader = true;
  private String holder;
  private String clusterId;
  private String region;
  private Secret<SSLContext> tls;
  private boolean isTlsSupplied;
  private String defaultCa;
  private Secret<String> credential;

  TenureBuilder() {}

  /**
   * Sets the addresses of one or more nodes of the cluster, as {@code host:port} with the HTTP or
   * RPC port, or of a gateway, as {@code https://host}. Each argument may be a comma-separated
   * list. The default is the environment variable {@code TENURE_ENDPOINTS}.
   *
   * <p>Java's HTTP client connects only to the first IP address of a host name. If that address
   * fails or goes silent, Tenure falls back to the name's other addresses. With TLS, it verifies
   * the name before it sends any request, so a certificate that has only the IP address is refused.
   *
   * <p>The fallback sends the IP address in the {@code Host} header, so a gateway that routes by
   * that header cannot serve it. There is no fallback through an HTTP proxy, or with your own
   * {@link #sslContext}, which includes a Spring SSL bundle. In these cases, give each node its own
   * endpoint. To keep the fallback with TLS, use {@link #ca}, {@code TENURE_CA} or the JVM's
   * default trust store.
   */
  public TenureBuilder endpoints(String... endpoints) {
    return endpoints(List.of(endpoints));
  }

  /**
   * Sets the addresses of one or more nodes of the cluster, each as {@code host:port} or a URL. The
   * default is the environment variable {@code TENURE_ENDPOINTS}.
   */
  public TenureBuilder endpoints(List<String> endpoints) {
    this.endpoints = List.copyOf(endpoints);
    return this;
  }

  /**
   * Sets the display name that other callers and operators see for the leases and locks that this
   * client holds. The default is the host name and the process ID.
   */
  public TenureBuilder holder(String holder) {
    this.holder = holder;
    return this;
  }

  /**
   * Sets the time limit for each request to the cluster, including its retries. The limit excludes
   * your action, and queueing in the client during a burst. The time that a call may wait for
   * another holder is added to the limit, even in an outage. The default is 10 seconds.
   */
  public TenureBuilder timeout(Duration timeout) {
    this.timeout = Time.checked("timeout", timeout);
    return this;
  }

  /**
   * Sets how long the client waits for the response to a single try of a request before it retries.
   * The time that the try may wait for another holder is added. The default is 4 seconds.
   */
  public TenureBuilder sendTimeout(Duration sendTimeout) {
    this.sendTimeout = positive("sendTimeout", sendTimeout);
    return this;
  }

  /**
   * Sets the connection timeout: how long a node may take to accept a connection and report its
   * cluster ID. The default is 1 second. A connection with TLS takes three round trips, so raise it
   * if one takes more than 300 ms.
   */
  public TenureBuilder dialTimeout(Duration dialTimeout) {
    this.dialTimeout = positive("dialTimeout", dialTimeout);
    return this;
  }

  /**
   * Sets how long the client keeps retrying to store an action's result in an outage. The retries
   * continue in the background after the call has thrown {@link NotRecordedException}. The default
   * is 5 minutes.
   */
  public TenureBuilder recordWithin(Duration recordWithin) {
    this.recordWithin = Time.checked("recordWithin", recordWithin);
    return this;
  }

  /**
   * Sets how long {@link Tenure#close()} waits in total for cleanup requests, such as releasing
   * leases and cancelling acquires. The default is 3 seconds. The wait for results that are still
   * being stored is not limited by this setting.
   */
  public TenureBuilder closeTimeout(Duration closeTimeout) {
    this.closeTimeout = Time.checked("closeTimeout", closeTimeout);
    return this;
  }

  /**
   * Sets how long a call that uses {@link ReceiptFallback} waits for the cluster before it
   * continues with only its SQL receipt. The limit applies to acquiring the lease, again to ending
   * it, and to each lookup of a receipt. {@link Options#waitUpTo} and {@link #fallbackLimit} can
   * prolong the acquire. The default is 1 second.
   */
  public TenureBuilder fallbackTimeout(Duration timeout) {
    fallbackTimeout = positive("fallbackTimeout", timeout);
    return this;
  }

  /**
   * Sets how long calls that use {@link ReceiptFallback} skip the cluster after it has failed to
   * respond, and rely only on their SQL receipts. The default is 5 seconds.
   */
  public TenureBuilder fallbackCooldown(Duration cooldown) {
    fallbackCooldown = Time.checked("fallbackCooldown", cooldown);
    return this;
  }

  /**
   * Sets how many threads at a time may run calls without the cluster, relying only on their SQL
   * receipts ({@link ReceiptFallback}). Lookups of receipts count too. The limit protects your
   * database in an outage: further calls wait, and throw {@link RefusedException} once the outage
   * is longer than the client's {@link #timeout(Duration) timeout}. The default is 32.
   */
  public TenureBuilder fallbackLimit(int limit) {
    if (limit < 1) {
      throw new InvalidArgumentException("fallbackLimit", "must be at least 1");
    }
    fallbackLimit = limit;
    return this;
  }

  /**
   * Adds a metrics listener that is called with the key's scope whenever a call runs without the
   * cluster, relying only on its SQL receipt ({@link ReceiptFallback}). The listener must not
   * block.
   */
  public TenureBuilder fallbackListener(Consumer<String> listener) {
    fallbackListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Sets the ID of the only cluster that this client may use, so that it refuses nodes of any other
   * cluster. By default, the client adopts the ID of the first node that it reaches.
   */
  public TenureBuilder clusterId(String clusterId) {
    this.clusterId = clusterId;
    return this;
  }

  /**
   * Sets whether the client sends requests directly to the cluster's leader, even if that node is
   * not among its endpoints. With false, it uses only the endpoints. The default is true, but an
   * {@code https://} endpoint turns this off.
   */
  public TenureBuilder followLeader(boolean followLeader) {
    this.followLeader = followLeader;
    return this;
  }

  /**
   * Sets the region in which this client runs, so that a nearby node of that region serves its
   * duplicate calls. That node must be among the endpoints. The default is the environment variable
   * {@code TENURE_REGION}.
   */
  public TenureBuilder region(String region) {
    this.region = region;
    return this;
  }

  /**
   * Turns on TLS, except for {@code http://} endpoints, and trusts only the CA certificates in this
   * PEM file. The file is reloaded when it changes. The default is the environment variable {@code
   * TENURE_CA}.
   */
  public TenureBuilder ca(Path file) {
    tls = Secrets.trusting(file);
    isTlsSupplied = false;
    return this;
  }

  /**
   * Sets the CA certificates, as a file name or as PEM text, that turn on TLS if none of {@link
   * #ca}, {@link #sslContext} and {@code TENURE_CA} is set. This is for a framework's own setting,
   * which the application may override. An overridden file is never read.
   */
  public TenureBuilder defaultCa(String fileOrPem) {
    defaultCa = requireNonNull(fileOrPem, "fileOrPem").strip();
    return this;
  }

  /**
   * Turns on TLS, except for {@code http://} endpoints, and uses {@code context} to verify the
   * nodes' certificates, instead of a CA file. The client then uses only the first IP address of
   * each host name.
   */
  public TenureBuilder sslContext(SSLContext context) {
    tls = Secret.fixed(requireNonNull(context, "context"));
    isTlsSupplied = true;
    return this;
  }

  /**
   * Sets the credential, of the form {@code tnr_ID_SECRET}, with which the client authenticates to
   * a secured cluster. A credential turns on TLS, and is refused with an {@code http://} endpoint.
   * The default is the environment variable {@code TENURE_CREDENTIAL}.
   */
  public TenureBuilder credential(String credential) {
    this.credential = Secret.fixed(Secrets.credential(credential));
    return this;
  }

  /**
   * Sets a file with the credential for a secured cluster, and turns on TLS; {@code http://}
   * endpoints are refused. The file is reloaded when it changes. The default is the environment
   * variable {@code TENURE_CREDENTIAL_FILE}, unless {@code TENURE_CREDENTIAL} is set.
   */
  public TenureBuilder credentialFile(Path file) {
    credential = Secrets.credential(file);
    return this;
  }

  /**
   * Makes the client ignore all {@code TENURE_*} environment variables, for example because it
   * connects to a second cluster.
   */
  public TenureBuilder ignoreEnvironment() {
    return environment(Map.of());
  }

  /**
   * Makes the client read its {@code TENURE_*} variables from this map instead of the process's
   * environment.
   */
  public TenureBuilder environment(Map<String, String> environment) {
    this.environment = Map.copyOf(environment);
    return this;
  }

  /**
   * Adds a metrics listener that receives an {@link Event} whenever a key is completed or replayed,
   * a lease is taken over or lost, or a wait ends. Low-level commands, such as {@code acquire} and
   * {@code await}, send no events. The listener runs on the client's threads, and must not block.
   */
  public TenureBuilder listener(Consumer<Event> listener) {
    listeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Adds a listener that receives one report per finished {@code once} or {@code lock} call,
   * {@code @Idempotent} call, or request that the idempotency filter deduplicates or refuses, with
   * its outcome and durations, for metrics. The listener may run on the client's threads, so it
   * must not block. Its exceptions are logged, and never fail the call.
   */
  public TenureBuilder callListener(Consumer<CallReport> listener) {
    callListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Adds a metrics listener that receives each {@link ResultWarning}, for example when a call
   * succeeds, but duplicates will get its result as other Java types. The listener must not block.
   */
  public TenureBuilder resultListener(Consumer<ResultWarning> listener) {
    resultListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Sets a function that returns the calling thread's W3C {@code traceparent} header, or null. The
   * nodes' spans then join your trace, but a batch of concurrent calls joins at most one trace. The
   * default is OpenTelemetry's current span, if that library is on the class path.
   */
  public TenureBuilder traceparent(Supplier<String> traceparent) {
    this.traceparent = requireNonNull(traceparent, "traceparent");
    return this;
  }

  /**
   * Sets the executor that starts asynchronous actions and completes the futures of {@link
   * AsyncTenure}. The default is a pool with one thread per processor (at least 4), which grows
   * while its threads are blocked. That pool also takes tasks that your executor rejects or runs
   * inline. Lease renewals use neither.
   */
  public TenureBuilder executor(Executor executor) {
    this.executor = requireNonNull(executor, "executor");
    return this;
  }

  /**
   * Creates the client. No connection is opened until the first call.
   *
   * @throws InvalidArgumentException if there are no endpoints, or an endpoint, the region or a
   *     {@code TENURE_*} environment variable is invalid
   */
  public Tenure build() {
    return new Tenure(new Cluster(this));
  }

  Settings wire() {
    return new Settings(
        endpoints.isEmpty() ? variable("TENURE_ENDPOINTS").stream().toList() : endpoints,
        followLeader,
        clusterId,
        region != null ? region : variable("TENURE_REGION").orElse(null),
        tls != null
            ? tls
            : variable("TENURE_CA")
                .or(() -> Optional.ofNullable(defaultCa))
                .map(TenureBuilder::trusting)
                .orElse(null),
        isTlsSupplied,
        credential != null
            ? credential
            : variable("TENURE_CREDENTIAL")
                .map(text -> Secret.fixed(Secrets.credential(text)))
                .or(() ->
                    variable("TENURE_CREDENTIAL_FILE")
                        .map(file -> Secrets.credential(Path.of(file))))
                .orElse(null),
        dialTimeout);
  }

  String holder() {
    if (holder != null) {
      return holder;
    }
    String name = hostName() + ":" + ProcessHandle.current().pid();
    return name.substring(Math.max(0, name.length() - Text.HOLDER_CHARACTERS));
  }

  /** {@code InetAddress.getLocalHost} would ask DNS, which can take seconds. */
  private String hostName() {
    try {
      return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
    } catch (IOException notLinux) {
      return variable("HOSTNAME").or(() -> variable("COMPUTERNAME")).orElse("java");
    }
  }

  private Optional<String> variable(String name) {
    return Optional.ofNullable(environment.get(name))
        .map(String::strip)
        .filter(value -> !value.isEmpty());
  }

  private static Secret<SSLContext> trusting(String fileOrPem) {
    return fileOrPem.contains("-----BEGIN")
        ? Secret.fixed(Secrets.trusting(fileOrPem.getBytes(UTF_8), "TENURE_CA"))
        : Secrets.trusting(Path.of(fileOrPem));
  }

  private static Duration positive(String field, Duration length) {
    if (Time.checked(field, length).isZero()) {
      throw new InvalidArgumentException(field, "must be more than zero");
    }
    return length;
  }
}
