package tenure.testing;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import org.junit.jupiter.api.Test;

final class RunningClusterTest {
  @Test
  void aRunningClusterIsUsedWithoutABinaryAndLeftRunning() {
    var attaching = TestCluster.builder().binary(Path.of("/nonexistent"));
    try (var first = TestCluster.start()) {
      try (var second = attaching.running(first.endpoints().get(0)).start()) {
        second.setPolicy("mail", true);
      }
      assertThat(first.call("GET", "policies", null).toString()).contains("mail");
    }
    assertThatThrownBy(attaching::start).hasMessageContaining("no `tenure dev --test` responds");
  }
}
