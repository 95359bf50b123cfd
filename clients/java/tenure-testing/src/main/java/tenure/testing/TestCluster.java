package tenure.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import tenure.CallInterruptedException;
import tenure.Tenure;
import tenure.TenureBuilder;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/**
 * An in-memory Tenure cluster for tests, whose clock and faults the test controls. By default it
 * runs {@code tenure dev --test} as a child process, which stops at the latest with this JVM. The
 * binary is {@code TENURE_BIN}, or {@code tenure} on the {@code PATH}.
 *
 * <p>Advancing the clock does not affect the clients' clocks, so a holder notices a takeover only
 * with its next request.
 */
public final class TestCluster implements AutoCloseable {
  private static final JsonMapper JSON = new JsonMapper();
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  private final HttpClient http =
      HttpClient.newBuilder()
          .version(HttpClient.Version.HTTP_1_1)
          .proxy(HttpClient.Builder.NO_PROXY)
          .build();
  private final List<Tenure> clients = new CopyOnWriteArrayList<>();

  /** Null if the cluster was running already. */
  private final Process process;

  private final JsonNode nodes;

  /** Configures and starts a {@link TestCluster}. */
  public static final class Builder {
    private String binary =
        Optional.ofNullable(System.getenv("TENURE_BIN"))
            .filter(path -> !path.isBlank())
            .orElse("tenure");
    private int nodes = 1;
    private boolean manualTime;
    private List<String> running = List.of();

    private Builder() {}

    /**
     * Sets the number of nodes in the test cluster. The default is 1. Injecting a leader failure
     * needs at least 3.
     */
    public Builder nodes(int nodes) {
      this.nodes = nodes;
      return this;
    }

    /**
     * Freezes the test cluster's clock, so that leases and results expire only when {@link
     * TestCluster#advance} moves it forward.
     */
    public Builder manualTime() {
      manualTime = true;
      return this;
    }

    /**
     * Sets the path of the {@code tenure} server binary. The default is the environment variable
     * {@code TENURE_BIN}, or {@code tenure} on the {@code PATH}.
     */
    public Builder binary(Path binary) {
      this.binary = binary.toString();
      return this;
    }

    /**
     * Attaches to a {@code tenure dev --test} that is already running at these HTTP addresses
     * ({@code host:port}, without a scheme), instead of starting one. Closing the test cluster
     * leaves that cluster running, with its records, clock and faults.
     */
    public Builder running(String... endpoints) {
      running = List.of(endpoints);
      return this;
    }

    /**
     * Starts the test cluster, or attaches to a {@linkplain #running running} one, and returns when
     * it is ready. Starting launches {@code tenure dev --test} as a child process, from {@link
     * #binary}, {@code TENURE_BIN} or the {@code PATH}. Throws if the binary does not start, or the
     * running cluster does not respond.
     */
    public TestCluster start() {
      TestCluster cluster = running.isEmpty() ? new TestCluster(this) : new TestCluster(running);
      if (manualTime) {
        cluster.call("POST", "test/clock", Map.of("mode", "manual"));
      }
      return cluster;
    }
  }

  private TestCluster(List<String> running) {
    process = null;
    nodes = JSON.valueToTree(running.stream().map(address -> Map.of("http", address)).toList());
    try {
      call("GET", "test/faults", null);
    } catch (RuntimeException error) {
      throw new IllegalStateException("no `tenure dev --test` responds at " + running, error);
    }
  }

  private TestCluster(Builder settings) {
    String binary = settings.binary;
    ProcessBuilder command =
        new ProcessBuilder(
            binary,
            "dev",
            "--test",
            "--exit-with-parent",
            "--output",
            "json",
            "--base-port",
            "0",
            "--nodes",
            Integer.toString(settings.nodes));
    // A CA or a credential in the environment is for another cluster.
    command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
    String ready;
    try {
      process = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
      ready = process.inputReader(UTF_8).readLine();
    } catch (IOException error) {
      throw new UncheckedIOException(
          binary + " did not start: put tenure on the PATH, or set TENURE_BIN", error);
    }
    if (ready == null) {
      throw new IllegalStateException(
          binary + " did not start a cluster: it has printed the reason");
    }
    nodes = JSON.readTree(ready).path("nodes");
  }

  /**
   * Starts an in-memory test cluster with one node, and returns when it is ready. This method
   * launches {@code tenure dev --test} as a child process, from {@code TENURE_BIN} or the {@code
   * PATH}, and throws if it cannot. Close the cluster after the test.
   */
  public static TestCluster start() {
    return builder().start();
  }

  /**
   * Returns a builder for a test cluster with custom settings, such as three nodes or a frozen
   * clock.
   */
  public static Builder builder() {
    return new Builder();
  }

  /**
   * Returns the {@code host:port} addresses of the nodes' HTTP API, which you can pass to a client.
   */
  public List<String> endpoints() {
    return nodes.findValuesAsString("http");
  }

  /**
   * Returns the {@code host:port} addresses on which the nodes serve their native RPC protocol. The
   * list is empty for a cluster that was {@linkplain Builder#running already running}.
   */
  public List<String> rpcEndpoints() {
    return nodes.findValuesAsString("rpc");
  }

  /** Creates a client of this test cluster. The client is closed when the cluster is closed. */
  public Tenure client() {
    return client(UnaryOperator.identity());
  }

  /**
   * Returns a new client of this cluster, after {@code settings} has changed its builder. The
   * client is closed with the cluster.
   */
  public Tenure client(UnaryOperator<TenureBuilder> settings) {
    Tenure client = settings.apply(clientBuilder()).build();
    clients.add(client);
    return client;
  }

  /**
   * Returns a client builder that is configured for this test cluster. You must close the client
   * that you build from it.
   */
  public TenureBuilder clientBuilder() {
    return Tenure.builder().ignoreEnvironment().endpoints(endpoints());
  }

  /**
   * Moves the test cluster's clock forward by {@code by}, so that leases and stored results expire
   * without real waiting. Returns the new cluster time, in milliseconds. The clients' clocks do not
   * move.
   */
  public long advance(Duration by) {
    return call("POST", "test/clock", Map.of("advance_ms", by.toMillis()))
        .at("/at/now_ms")
        .longValue();
  }

  /**
   * Sets the takeover policy for leases that are granted in {@code scope} from now on. If {@code
   * manual} is true, a key whose lease has expired stays blocked until an operator resolves it. If
   * false, the next caller takes the key over.
   */
  public void setPolicy(String scope, boolean manual) {
    call("POST", "policies", Map.of("scope", scope, "steal", manual ? "manual" : "auto"));
  }

  /**
   * Injects {@code fault} into the matching requests that follow. Returns an ID to pass to {@link
   * #fired}.
   */
  public long fault(Fault fault) {
    return call("POST", "test/faults", fault.body).path("id").longValue();
  }

  /**
   * Returns how many requests an injected fault has affected so far, or 0 after {@link
   * #clearFaults}. {@code fault} is the ID that {@link #fault} returned.
   */
  public int fired(long fault) {
    return call("GET", "test/faults", null)
        .path("faults")
        .valueStream()
        .filter(one -> one.path("id").longValue() == fault)
        .mapToInt(one -> one.path("fired").intValue())
        .sum();
  }

  /** Removes all injected request faults, so that later requests are processed normally. */
  public void clearFaults() {
    call("DELETE", "test/faults", null);
  }

  /**
   * Simulates a power failure of the leader node, which restarts after one second of real time.
   * Returns that node's ID without waiting for a new leader or the recovery. Throws unless the
   * cluster has at least three nodes.
   */
  public long crashLeader() {
    return leader("crash", Duration.ofSeconds(1));
  }

  /**
   * Injects a failure of the leader node, and returns that node's ID without waiting for a new
   * leader or the recovery. {@code fault} is {@code crash} (power failure), {@code isolate}
   * (network partition) or {@code pause} (frozen process), which end after {@code lasting} in real
   * time (at most 10 minutes), or {@code transfer} (hand leadership to another node). Throws unless
   * the cluster has at least three nodes.
   */
  public long leader(String fault, Duration lasting) {
    return call("POST", "test/leader", Map.of("do", fault, "for_ms", lasting.toMillis()))
        .path("node")
        .longValue();
  }

  /**
   * Sends a raw request to the cluster's HTTP API, on the first node that accepts the connection,
   * and returns the JSON response. {@code path} is relative to {@code /v1/}. {@code body} is sent
   * as JSON, and may be null.
   *
   * @throws IllegalArgumentException if that node responds with an error
   */
  public JsonNode call(String method, String path, Object body) {
    IOException failure = null;
    for (String endpoint : endpoints()) {
      HttpRequest request =
          HttpRequest.newBuilder(URI.create("http://" + endpoint + "/v1/" + path))
              .timeout(PATIENCE)
              .header("content-type", "application/json")
              .method(
                  method,
                  HttpRequest.BodyPublishers.ofString(
                      body == null ? "" : JSON.writeValueAsString(body)))
              .build();
      try {
        HttpResponse<String> response = http.send(request, HttpResponse.BodyHandlers.ofString());
        JsonNode answer = JSON.readTree(response.body());
        if (response.statusCode() >= 300) {
          throw new IllegalArgumentException(answer.path("detail").asString(response.body()));
        }
        return answer;
      } catch (ConnectException error) {
        failure = error;
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      } catch (InterruptedException interrupt) {
        Thread.currentThread().interrupt();
        throw new CallInterruptedException(true);
      }
    }
    throw new UncheckedIOException("the cluster has stopped", failure);
  }

  /**
   * Closes the clients that this test cluster created, without waiting for the results that they
   * are still storing. Then stops the cluster, unless it was {@linkplain Builder#running already
   * running}.
   */
  @Override
  public void close() {
    clients.forEach(client -> client.close(Duration.ZERO));
    if (process != null) {
      process.destroyForcibly().onExit().join();
    }
  }
}
