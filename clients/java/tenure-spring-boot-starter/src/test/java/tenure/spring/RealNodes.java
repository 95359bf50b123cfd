package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Three nodes that are processes, from {@code tenure dev}. */
record RealNodes(Process dev, JsonNode nodes) implements AutoCloseable {
  private static final int TRIES = 5;

  static RealNodes start() throws IOException {
    String binary = System.getenv().getOrDefault("TENURE_BIN", "tenure");
    for (int i = 0; i < TRIES; i++) {
      // Below the ephemeral ports. If one is taken, the command ends without a line.
      String port = Integer.toString(ThreadLocalRandom.current().nextInt(20_000, 30_000));
      var command = new ProcessBuilder(binary, "dev", "--output", "json", "--base-port", port);
      command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
      Process dev = command.redirectError(ProcessBuilder.Redirect.DISCARD).start();
      String ready = dev.inputReader(UTF_8).readLine();
      if (ready != null) {
        return new RealNodes(dev, JsonMapper.shared().readTree(ready).get("nodes"));
      }
    }
    throw new IOException(binary + " dev does not start");
  }

  List<String> endpoints() {
    return nodes.valueStream().map(node -> node.get("http").asString()).toList();
  }

  /** False during an election. */
  boolean killLeader() throws IOException {
    for (JsonNode node : nodes) {
      try (InputStream status =
          URI.create("http://" + node.get("http").asString() + "/v1/cluster")
              .toURL()
              .openStream()) {
        if (JsonMapper.shared().readTree(status).get("role").asString().equals("leader")) {
          return ProcessHandle.of(node.get("pid").asLong()).orElseThrow().destroyForcibly();
        }
      }
    }
    return false;
  }

  @Override
  public void close() {
    dev.toHandle().destroy();
    dev.onExit().join();
  }
}
