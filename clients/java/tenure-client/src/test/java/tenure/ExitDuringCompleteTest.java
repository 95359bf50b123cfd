package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A program whose JVM exits while a call still waits for the cluster to store its result. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ExitDuringCompleteTest {
  private static final String WARNING = "exiting before the cluster has confirmed 1 result";

  @AutoClose final FakeNode node = new FakeNode();
  private Process program;

  ExitDuringCompleteTest() throws IOException {}

  @AfterEach
  void stop() {
    program.destroyForcibly();
  }

  @Test
  void theResultIsReported() throws Exception {
    assertThat(exitDuringComplete("200", "leave").lines()).anyMatch(it -> it.contains(WARNING));
  }

  @Test
  void theExitWaitsForAResultThatIsStoredInTime() throws Exception {
    BufferedReader output = exitDuringComplete("100000", "leave");
    assertThat(output.readLine()).isEqualTo("exiting");
    int sent = node.paths().size();
    acceptCompletes();
    assertThat(output.lines()).isEmpty();
    assertThat(node.paths()).hasSizeGreaterThan(sent);
  }

  @Test
  void theProgramsOwnHookCanStillWaitForTheResult() throws Exception {
    BufferedReader output = exitDuringComplete("200", "close");
    assertThat(output.lines().anyMatch(it -> it.contains(WARNING))).isTrue();
    acceptCompletes();
    assertThat(output.lines()).contains("stored");
  }

  private void acceptCompletes() {
    node.then(
        "/v1/complete",
        200,
        "{\"outcome\":\"completed\",\"token\":7,\"completed_ms\":1,\"expires_ms\":2,"
            + FakeNode.AT
            + "}");
  }

  private BufferedReader exitDuringComplete(String timeoutMs, String atExit) throws IOException {
    node.answer("/v1/complete", 503, "{\"outcome\":\"refused\",\"code\":\"no_leader\"}");
    program =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-cp",
                System.getProperty("java.class.path"),
                Program.class.getName(),
                node.address(),
                timeoutMs,
                atExit)
            .redirectErrorStream(true)
            .start();
    while (program.isAlive() && !node.paths().contains("/v1/complete")) {
      LockSupport.parkNanos(10_000_000);
    }
    program.getOutputStream().close();
    return program.inputReader(UTF_8);
  }

  static final class Program {
    public static void main(String[] arguments) throws IOException {
      Tenure tenure =
          Tenure.builder()
              .ignoreEnvironment()
              .endpoints(arguments[0])
              .timeout(Duration.ofMillis(Long.parseLong(arguments[1])))
              .build();
      Options patient = Options.defaults().timeout(Duration.ofMinutes(1));
      CompletableFuture<?> call =
          tenure
              .async()
              .once(Name.of("mail", 1), Codec.none(), patient, lease -> completedFuture(null));
      Runnable hook =
          () -> {
            System.out.println("exiting");
            if (arguments[2].equals("close")) {
              tenure.close();
              call.join();
              System.out.println("stored");
            }
          };
      Runtime.getRuntime().addShutdownHook(new Thread(hook));
      System.in.readAllBytes();
    }
  }
}
