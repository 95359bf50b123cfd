package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A program that exits without closing its client. */
class ExitTest {
  @Test
  @Timeout(120)
  void aDroppedResultIsReportedAlthoughLoggingHasStopped() throws Exception {
    try (FakeNode node = new FakeNode()) {
      node.answer("/v1/complete", 503, "{\"outcome\":\"refused\",\"code\":\"no_leader\"}");
      Process program =
          new ProcessBuilder(
                  Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                  "-XX:TieredStopAtLevel=1",
                  "-XX:+UseSerialGC",
                  "-cp",
                  System.getProperty("java.class.path"),
                  Program.class.getName(),
                  node.address())
              .redirectErrorStream(true)
              .start();
      try {
        assertThat(new String(program.getInputStream().readAllBytes(), UTF_8))
            .contains("returned", "are dropped, and their actions may run again");
      } finally {
        program.destroyForcibly();
      }
    }
  }

  static final class Program {
    public static void main(String[] endpoints) {
      Tenure tenure =
          Tenure.builder()
              .ignoreEnvironment()
              .endpoints(endpoints)
              .timeout(Duration.ofMillis(200))
              .build();
      Options early = Options.defaults().returnEarly(true).timeout(Duration.ofMinutes(1));
      tenure.once(Name.of("mail", 1), early, lease -> {});
      System.out.println("returned");
    }
  }
}
