package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Three nodes that are processes, from {@code tenure dev}. */
record RealNodes(Process dev, JsonNode nodes) implements AutoCloseable {
  static RealNodes start(String... flags) throws IOException {
    String binary = System.getenv().getOrDefault("TENURE_BIN", "tenure");
    var command = new ProcessBuilder(binary, "dev", "--output", "json", "--base-port", "0");
    command.command().addAll(List.of(flags));
    command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
    Process dev = command.redirectError(ProcessBuilder.Redirect.DISCARD).start();
    String ready = dev.inputReader(UTF_8).readLine();
    if (ready == null) {
      throw new IOException(binary + " dev does not start");
    }
    return new RealNodes(dev, JsonMapper.shared().readTree(ready).get("nodes"));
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

  /** Sends a signal, such as STOP, to all nodes that are still running. */
  void signal(String name) throws IOException, InterruptedException {
    for (ProcessHandle node : dev.children().toList()) {
      new ProcessBuilder("sh", "-c", "kill -" + name + " " + node.pid()).start().waitFor();
    }
  }

  @Override
  public void close() {
    dev.toHandle().destroy();
    dev.onExit().join();
  }
}
