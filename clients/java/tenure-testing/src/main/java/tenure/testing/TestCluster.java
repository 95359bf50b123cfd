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
 * A cluster whose time and faults a test controls: {@code tenure dev --test}, in memory.
 *
 * <p>The program is {@code TENURE_BIN}, or {@code tenure} on the {@code PATH}. It ends with this
 * JVM at the latest. Only the cluster's time moves, so a holder learns of a loss with its next
 * request.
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

  /** The settings of a cluster. */
  public static final class Builder {
    private String binary =
        Optional.ofNullable(System.getenv("TENURE_BIN"))
            .filter(path -> !path.isBlank())
            .orElse("tenure");
    private int nodes = 1;
    private boolean manualTime;
    private List<String> running = List.of();

    private Builder() {}

    /** The number of nodes: 1 by default. Faults of the leader need 3. */
    public Builder nodes(int nodes) {
      this.nodes = nodes;
      return this;
    }

    /** Time stands still until {@link TestCluster#advance} moves it. */
    public Builder manualTime() {
      manualTime = true;
      return this;
    }

    public Builder binary(Path binary) {
      this.binary = binary.toString();
      return this;
    }

    /**
     * Uses the {@code tenure dev --test} at these HTTP addresses instead of starting one. That
     * cluster keeps running afterwards, with its records, clock and faults.
     */
    public Builder running(String... endpoints) {
      running = List.of(endpoints);
      return this;
    }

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

  /** Starts one node. */
  public static TestCluster start() {
    return builder().start();
  }

  public static Builder builder() {
    return new Builder();
  }

  /** The HTTP addresses of the nodes. */
  public List<String> endpoints() {
    return nodes.findValuesAsString("http");
  }

  /** The RPC addresses of the nodes. */
  public List<String> rpcEndpoints() {
    return nodes.findValuesAsString("rpc");
  }

  /** A new client, which is closed with the cluster. */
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

  /** The settings of a client that the test closes itself. */
  public TenureBuilder clientBuilder() {
    return Tenure.builder().ignoreEnvironment().endpoints(endpoints());
  }

  /** Moves the cluster's time forward, and returns it. Leases and ttls run out. */
  public long advance(Duration by) {
    return call("POST", "test/clock", Map.of("advance_ms", by.toMillis()))
        .at("/at/now_ms")
        .longValue();
  }

  /** Sets whether a scope is manual: whether an expired lease there waits for an operator. */
  public void setPolicy(String scope, boolean manual) {
    call("POST", "policies", Map.of("scope", scope, "steal", manual ? "manual" : "auto"));
  }

  /** Adds a fault, and returns its id. */
  public long fault(Fault fault) {
    return call("POST", "test/faults", fault.body).path("id").longValue();
  }

  /** How many requests have met the fault with this id. */
  public int fired(long fault) {
    return call("GET", "test/faults", null)
        .path("faults")
        .valueStream()
        .filter(one -> one.path("id").longValue() == fault)
        .mapToInt(one -> one.path("fired").intValue())
        .sum();
  }

  public void clearFaults() {
    call("DELETE", "test/faults", null);
  }

  /** Cuts the leader's power for a second, and returns its id. */
  public long crashLeader() {
    return leader("crash", Duration.ofSeconds(1));
  }

  /** Does {@code crash}, {@code isolate}, {@code pause} or {@code transfer} to the leader. */
  public long leader(String fault, Duration lasting) {
    return call("POST", "test/leader", Map.of("do", fault, "for_ms", lasting.toMillis()))
        .path("node")
        .longValue();
  }

  /**
   * Makes any call under {@code /v1/}, on the first node that answers. {@code body} may be null.
   *
   * @throws IllegalArgumentException if the cluster refuses it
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
   * Ends the cluster, unless it was {@linkplain Builder#running running} already. Its clients give
   * up the results that they still try to record.
   */
  @Override
  public void close() {
    clients.forEach(client -> client.close(Duration.ZERO));
    if (process != null) {
      process.destroyForcibly().onExit().join();
    }
  }
}
