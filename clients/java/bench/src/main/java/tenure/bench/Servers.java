package tenure.bench;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.io.BufferedReader;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Three nodes of {@code TENURE_BIN}, and a Redis. Both sync each write, on the same disk. */
final class Servers implements AutoCloseable {
  private final Path folder = Files.createTempDirectory("tenure-bench-");
  private final List<Process> processes = new CopyOnWriteArrayList<>();

  Servers() throws IOException {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> processes.forEach(Process::destroy)));
  }

  /** The HTTP addresses of the nodes, and that of the leader. */
  record Nodes(List<String> endpoints, String leader) {}

  Nodes startTenure() throws IOException {
    BufferedReader output =
        start(
            System.getenv("TENURE_BIN"),
            "dev",
            "--output",
            "json",
            "--base-port",
            "0",
            "--data-dir",
            folder.resolve("tenure").toString());
    JsonNode ready =
        new JsonMapper().readTree(requireNonNull(output.readLine(), "tenure dev has ended"));
    List<String> endpoints = ready.path("nodes").findValuesAsString("http");
    return new Nodes(endpoints, endpoints.get(ready.path("leader").intValue() - 1));
  }

  int startRedis() throws IOException {
    int port;
    try (ServerSocket probe = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      port = probe.getLocalPort();
    }
    BufferedReader output =
        start(
            "redis-server",
            "--bind",
            "127.0.0.1",
            "--port",
            Integer.toString(port),
            "--dir",
            folder.toString(),
            "--save",
            "",
            "--appendonly",
            "yes",
            "--appendfsync",
            "always");
    if (output.lines().noneMatch(line -> line.contains("Ready to accept connections"))) {
      throw new IOException("redis-server has ended before it was ready");
    }
    return port;
  }

  private BufferedReader start(String... command) throws IOException {
    Process process =
        new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
    processes.add(process);
    return process.inputReader(UTF_8);
  }

  @Override
  public void close() throws IOException {
    processes.forEach(Process::destroy);
    processes.forEach(process -> process.onExit().join());
    try (Stream<Path> files = Files.walk(folder)) {
      for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
        Files.delete(file);
      }
    }
  }
}
