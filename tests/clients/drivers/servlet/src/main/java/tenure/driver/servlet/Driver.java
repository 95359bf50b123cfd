package tenure.driver.servlet;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.logging.Level;
import java.util.logging.LogManager;
import org.apache.catalina.LifecycleException;
import tenure.Tenure;
import tenure.TenureBuilder;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/**
 * The driver of the servlet filter. It has the steps {@code client}, {@code serve} and {@code
 * close}.
 */
public final class Driver {
  private record Program(Tenure client, List<Service> services) {}

  private static volatile boolean isWarm;

  private final Map<String, Program> programs = new ConcurrentHashMap<>();
  private final Map<Long, CompletableFuture<JsonNode>> gates = new ConcurrentHashMap<>();
  private final AtomicLong lastGate = new AtomicLong();

  private Driver() {}

  public static void main(String[] arguments) throws IOException {
    LogManager.getLogManager().getLogger("").setLevel(Level.WARNING);
    Driver driver = new Driver();
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = lines.readLine(); line != null; line = lines.readLine()) {
      driver.take(JsonMapper.shared().readTree(line));
    }
    System.exit(0);
  }

  private void take(JsonNode step) {
    if (step.has("id")) {
      new Thread(() -> report(step, outcome(step))).start();
    } else if (step.has("gate")) {
      gates.getOrDefault(step.get("gate").asLong(), new CompletableFuture<>()).complete(step);
    }
  }

  private Map<String, Object> outcome(JsonNode step) {
    String name = step.path("client").asString("");
    try {
      switch (step.get("do").asString()) {
        case "client" ->
            programs.put(name, new Program(client(step), new CopyOnWriteArrayList<>()));
        case "serve" -> {
          Program program = programs.get(name);
          Service service = new Service(program.client(), step, request -> pass(step, request));
          program.services().add(service);
          return Map.of("outcome", "ok", "port", service.port());
        }
        case "close" -> {
          Program program = programs.remove(name);
          for (Service service : program.services()) {
            service.stop();
          }
          program.client().close();
        }
        default -> {
          return Map.of("outcome", "unsupported");
        }
      }
      return Map.of("outcome", "ok");
    } catch (LifecycleException | RuntimeException e) {
      return Map.of("outcome", "error", "message", e.toString());
    }
  }

  private static Tenure client(JsonNode step) {
    TenureBuilder client =
        Tenure.builder().endpoints(step.get("http").valueStream().map(JsonNode::asString).toList());
    step.optional("timeout_ms").ifPresent(ms -> client.timeout(Duration.ofMillis(ms.asLong())));
    step.optional("send_timeout_ms")
        .ifPresent(ms -> client.sendTimeout(Duration.ofMillis(ms.asLong())));
    step.optional("record_ms").ifPresent(ms -> client.recordWithin(Duration.ofMillis(ms.asLong())));
    step.optional("region").ifPresent(region -> client.region(region.asString()));
    Tenure built = client.build();
    // A JVM's first request loads many classes. Only this step has the time for that.
    for (int tries = 0; !isWarm && tries < 10; tries++) {
      isWarm = built.health().ready();
    }
    return built;
  }

  /** Reports that a handler has begun, and waits for the line that opens its gate. */
  private JsonNode pass(JsonNode step, Map<String, Object> request) {
    long gate = lastGate.incrementAndGet();
    CompletableFuture<JsonNode> opened = new CompletableFuture<>();
    gates.put(gate, opened);
    Map<String, Object> fields = new HashMap<>(request);
    fields.put("gate", gate);
    report(step, fields);
    JsonNode how = opened.join();
    gates.remove(gate);
    return how;
  }

  private static void report(JsonNode step, Map<String, Object> fields) {
    Map<String, Object> line = new HashMap<>(fields);
    line.put("id", step.get("id").asLong());
    System.out.writeBytes((JsonMapper.shared().writeValueAsString(line) + "\n").getBytes(UTF_8));
    System.out.flush();
  }
}
