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
import tenure.internal.Time;

/** The settings of a client. What is not set comes from the environment, or has a default. */
public final class TenureBuilder {
  private static final int HOLDER_CHARACTERS = 128;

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
  private Secret<String> credential;

  TenureBuilder() {}

  /**
   * The HTTP or RPC addresses of some nodes, as {@code host:port}; or of a gateway, as {@code
   * https://host}. Each text may be a list. By default {@code TENURE_ENDPOINTS}.
   */
  public TenureBuilder endpoints(String... endpoints) {
    return endpoints(List.of(endpoints));
  }

  /** Sets the addresses of some nodes of the cluster, each as {@code host:port} or a URL. */
  public TenureBuilder endpoints(List<String> endpoints) {
    this.endpoints = List.copyOf(endpoints);
    return this;
  }

  /** The display name of the holder. The default is the host name and the process id. */
  public TenureBuilder holder(String holder) {
    this.holder = holder;
    return this;
  }

  /** The time limit for a call with all its retries, not counting a wait: 10 s. */
  public TenureBuilder timeout(Duration timeout) {
    this.timeout = Time.checked("timeout", timeout);
    return this;
  }

  /** How long one send may have no answer, not counting a wait: 4 s. */
  public TenureBuilder sendTimeout(Duration sendTimeout) {
    this.sendTimeout = positive("sendTimeout", sendTimeout);
    return this;
  }

  /** How long a node may take to accept a connection and to name its cluster: 1 s. */
  public TenureBuilder dialTimeout(Duration dialTimeout) {
    this.dialTimeout = positive("dialTimeout", dialTimeout);
    return this;
  }

  /** How long the client tries to record a result, also after its call has thrown: 5 min. */
  public TenureBuilder recordWithin(Duration recordWithin) {
    this.recordWithin = Time.checked("recordWithin", recordWithin);
    return this;
  }

  /** How long {@link Tenure#close()} waits for all withdrawals and releases together: 3 s. */
  public TenureBuilder closeTimeout(Duration closeTimeout) {
    this.closeTimeout = Time.checked("closeTimeout", closeTimeout);
    return this;
  }

  /**
   * How long a call with a {@link ReceiptFallback} waits for its acquire, and for its ending: 1 s.
   */
  public TenureBuilder fallbackTimeout(Duration timeout) {
    fallbackTimeout = positive("fallbackTimeout", timeout);
    return this;
  }

  /** How long such calls skip the cluster after a failure: 5 s. */
  public TenureBuilder fallbackCooldown(Duration cooldown) {
    fallbackCooldown = Time.checked("fallbackCooldown", cooldown);
    return this;
  }

  /** The maximum number of fallbacks and receipt reads at a time: 32. */
  public TenureBuilder fallbackLimit(int limit) {
    if (limit < 1) {
      throw new InvalidArgumentException("fallbackLimit", "must be at least 1");
    }
    fallbackLimit = limit;
    return this;
  }

  /** Adds a listener that gets the scope of each fallback, for metrics. It must not block. */
  public TenureBuilder fallbackListener(Consumer<String> listener) {
    fallbackListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /** The id of the cluster. By default that of the first node that is reached. */
  public TenureBuilder clusterId(String clusterId) {
    this.clusterId = clusterId;
    return this;
  }

  /**
   * Whether requests go straight to the leader. They do, unless an endpoint has {@code https://}.
   */
  public TenureBuilder followLeader(boolean followLeader) {
    this.followLeader = followLeader;
    return this;
  }

  /** Calls go to the nearest endpoint of this region. By default {@code TENURE_REGION}. */
  public TenureBuilder region(String region) {
    this.region = region;
    return this;
  }

  /**
   * Speaks TLS, and trusts only the certificates in this PEM file, which is read again when it
   * changes. By default {@code TENURE_CA}.
   */
  public TenureBuilder ca(Path file) {
    tls = Secrets.trusting(file);
    return this;
  }

  /** Speaks TLS with this context. */
  public TenureBuilder sslContext(SSLContext context) {
    tls = Secret.fixed(requireNonNull(context, "context"));
    return this;
  }

  /** Speaks TLS, and sends this {@code tnr_ID_SECRET}. By default {@code TENURE_CREDENTIAL}. */
  public TenureBuilder credential(String credential) {
    this.credential = Secret.fixed(Secrets.credential(credential));
    return this;
  }

  /**
   * Reads the credential for a secured cluster from a file, which is read again when it changes. By
   * default {@code TENURE_CREDENTIAL_FILE}.
   */
  public TenureBuilder credentialFile(Path file) {
    credential = Secrets.credential(file);
    return this;
  }

  /** Reads no {@code TENURE_*} variable, as for a second cluster. */
  public TenureBuilder ignoreEnvironment() {
    return environment(Map.of());
  }

  /** Reads the {@code TENURE_*} variables from this map, and not from the process. */
  public TenureBuilder environment(Map<String, String> environment) {
    this.environment = Map.copyOf(environment);
    return this;
  }

  /** Adds a listener, for metrics. It runs on the client's threads, and must not block. */
  public TenureBuilder listener(Consumer<Event> listener) {
    listeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Adds a listener that receives one report per finished {@code once} or {@code lock} call, with
   * its outcome and durations, for metrics. The listener may run on the client's threads, so it
   * must not block. Its exceptions are logged, and never fail the call.
   */
  public TenureBuilder callListener(Consumer<CallReport> listener) {
    callListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /** Adds a listener for results that do not read back, for metrics. It must not block. */
  public TenureBuilder resultListener(Consumer<ResultWarning> listener) {
    resultListeners.add(requireNonNull(listener, "listener"));
    return this;
  }

  /**
   * Gives the W3C {@code traceparent} of the calling thread, or null. By default it is the current
   * span of OpenTelemetry, if that is on the class path.
   */
  public TenureBuilder traceparent(Supplier<String> traceparent) {
    this.traceparent = requireNonNull(traceparent, "traceparent");
    return this;
  }

  /**
   * Begins asynchronous actions, and completes the futures of calls. By default it is a pool with a
   * thread for each processor, which grows while these are blocked. Heartbeats never depend on it.
   */
  public TenureBuilder executor(Executor executor) {
    this.executor = requireNonNull(executor, "executor");
    return this;
  }

  /**
   * Makes the client. It connects with its first call.
   *
   * @throws InvalidArgumentException if a setting or a variable is not valid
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
        tls != null ? tls : variable("TENURE_CA").map(TenureBuilder::trusting).orElse(null),
        credential != null
            ? credential
            : variable("TENURE_CREDENTIAL")
                .map(text -> Secret.fixed(Secrets.credential(text)))
                .or(
                    () ->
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
    return name.substring(Math.max(0, name.length() - HOLDER_CHARACTERS));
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
