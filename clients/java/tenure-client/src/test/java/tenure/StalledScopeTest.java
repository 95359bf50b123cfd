package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;
import tenure.internal.Time;

class StalledScopeTest {
  private final WaitLog log = new WaitLog();

  private long stalledAt(long second) {
    return log.stalledFor("s", second * Time.SECOND) / Time.SECOND;
  }

  @Test
  void shortWaitsAddUpUntilTheScopeMakesProgress() {
    assertThat(stalledAt(0)).isEqualTo(0);
    assertThat(stalledAt(40)).isEqualTo(40);
    assertThat(stalledAt(80)).isEqualTo(80);
    log.noteProgress("s");
    assertThat(stalledAt(120)).isEqualTo(0);
    assertThat(stalledAt(300)).isEqualTo(0);
  }
}
