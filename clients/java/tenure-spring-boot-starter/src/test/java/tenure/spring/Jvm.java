package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** Runs an application in a process of its own, in the directory of its log. */
final class Jvm {
  private Jvm() {}

  static Process start(Class<?> main, Path log, RealNodes cluster, String... settings)
      throws IOException {
    var command =
        new ProcessBuilder(
            Path.of(System.getProperty("java.home"), "bin", "java").toString(),
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Djava.io.tmpdir=" + log.getParent(),
            main.getName(),
            "--server.port=0",
            "--tenure.endpoints=" + String.join(",", cluster.endpoints()));
    command.command().addAll(List.of(settings));
    command.environment().keySet().removeIf(name -> name.matches("TENURE_(?!TEST_).*"));
    command.environment().put("CLASSPATH", System.getProperty("java.class.path"));
    return command.directory(log.getParent().toFile()).redirectError(log.toFile()).start();
  }

  static String awaitPort(Process process, Path log) throws IOException {
    String port = process.inputReader(UTF_8).readLine();
    assertThat(port).as("%s", Files.readString(log)).isNotNull();
    return port;
  }
}
