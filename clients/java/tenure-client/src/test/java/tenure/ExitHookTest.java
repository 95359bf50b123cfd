package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.lang.ref.WeakReference;
import java.lang.reflect.Field;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Programs that make many clients. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ExitHookTest {
  private static final String COMPLETED =
      "{\"outcome\":\"completed\",\"token\":7,\"completed_ms\":1,\"expires_ms\":2,"
          + FakeNode.AT
          + "}";

  @Test
  void clientsShareOneHookWhichTheLastCloseRemoves() throws Exception {
    assertThat(run("count", 200, COMPLETED)).containsExactly("hooks: 1", "hooks: 1", "hooks: 0");
  }

  @Test
  void theExitWaitsForEachClientAlthoughTheProgramHasDroppedIt() throws Exception {
    assertThat(run("drop", 503, "{\"outcome\":\"refused\",\"code\":\"no_leader\"}"))
        .filteredOn(line -> line.startsWith("tenure: closed before"))
        .hasSize(2);
  }

  private static List<String> run(String mode, int status, String toComplete) throws Exception {
    try (FakeNode node = new FakeNode().answer("/v1/complete", status, toComplete)) {
      Process program =
          new ProcessBuilder(
                  Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                  "-XX:TieredStopAtLevel=1",
                  "-XX:+UseSerialGC",
                  "--add-opens=java.base/java.lang=ALL-UNNAMED",
                  "-cp",
                  System.getProperty("java.class.path"),
                  Program.class.getName(),
                  node.address(),
                  mode)
              .redirectErrorStream(true)
              .start();
      try {
        return program.inputReader(UTF_8).lines().toList();
      } finally {
        program.destroyForcibly();
      }
    }
  }

  static final class Program {
    public static void main(String[] arguments) throws Exception {
      if (arguments[1].equals("drop")) {
        use(arguments[0], true);
        var dropped = new WeakReference<>(use(arguments[0], true));
        while (dropped.get() != null) {
          System.gc();
          LockSupport.parkNanos(10_000_000);
        }
        return;
      }
      List<Tenure> clients =
          Stream.of(false, false, true, true).map(early -> use(arguments[0], early)).toList();
      printHooks();
      clients.stream().skip(1).forEach(client -> client.close(Duration.ofMinutes(1)));
      printHooks();
      clients.get(0).close();
      printHooks();
    }

    private static Tenure use(String endpoint, boolean returnsEarly) {
      Tenure tenure =
          Tenure.builder()
              .ignoreEnvironment()
              .endpoints(endpoint)
              .timeout(Duration.ofMillis(200))
              .build();
      Options options = Options.defaults().returnEarly(returnsEarly).timeout(Duration.ofMinutes(1));
      tenure.once(Name.of("mail", 1), options, lease -> {});
      return tenure;
    }

    private static void printHooks() throws ReflectiveOperationException {
      Field hooks = Class.forName("java.lang.ApplicationShutdownHooks").getDeclaredField("hooks");
      hooks.setAccessible(true);
      long ours =
          ((Map<?, ?>) hooks.get(null))
              .keySet().stream().filter(it -> ((Thread) it).getName().startsWith("tenure")).count();
      System.out.println("hooks: " + ours);
    }
  }
}
