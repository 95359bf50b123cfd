package tenure;

import static java.util.concurrent.CompletableFuture.delayedExecutor;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import java.lang.reflect.Field;
import java.time.Duration;
import org.junit.jupiter.api.Test;

class ColdStartTest {
  /** The node's delay stands for the time in which a JVM loads its HTTP client. */
  @Test
  void theFirstAnswerOfAJvmMayTakeLongerThanTheDialTimeout() throws Exception {
    Field isWarm = Class.forName("tenure.internal.Http").getDeclaredField("isWarm");
    isWarm.setAccessible(true);
    isWarm.set(null, false);
    try (FakeNode slow = new FakeNode(delayedExecutor(350, MILLISECONDS));
        Tenure cold =
            Tenure.builder()
                .ignoreEnvironment()
                .endpoints(slow.address())
                .dialTimeout(Duration.ofMillis(250))
                .timeout(Duration.ofSeconds(30))
                .build()) {
      assertThat(cold.acquire(Name.of("s", "k"))).isInstanceOf(Acquired.class);
    }
    assertThat(isWarm.get(null)).isEqualTo(true);
  }
}
