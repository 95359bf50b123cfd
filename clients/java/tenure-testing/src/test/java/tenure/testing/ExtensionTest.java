package tenure.testing;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import tenure.Acquired;
import tenure.InProgress;
import tenure.Name;
import tenure.Tenure;

@Timeout(120)
class ExtensionTest {
  @RegisterExtension
  static final TenureExtension TENURE = new TenureExtension(TestCluster.builder().manualTime());

  private static final Name NAME = Name.of("s", "k");
  private static TestCluster earlier;

  @RepeatedTest(2)
  void eachTestHasAClusterOfItsOwn(TestCluster cluster, Tenure tenure) {
    if (earlier != null) {
      assertThatThrownBy(earlier::clearFaults).hasMessage("the cluster has stopped");
    }
    remember(cluster);
    cluster.setPolicy("s", true);
    long fault =
        cluster.fault(
            Fault.answer("no_leader").on(Operation.ACQUIRE).inScope("s").skip(1).times(2));
    Acquired grant = (Acquired) tenure.acquire(NAME);
    assertThat(cluster.advance(Duration.ofSeconds(31))).isEqualTo(grant.at().nowMs() + 31_000);
    assertThat(((InProgress) tenure.acquire(NAME)).expired()).isTrue();
    assertThat(cluster.fired(fault)).isEqualTo(2);
  }

  private static void remember(TestCluster cluster) {
    earlier = cluster;
  }

  @Test
  void aResultOutlivesTheLeader() {
    try (TestCluster cluster = TestCluster.builder().nodes(3).start()) {
      Tenure tenure = cluster.client(settings -> settings.timeout(Duration.ofMinutes(1)));
      tenure.once(NAME, lease -> cluster.crashLeader());
      assertThat(tenure.once(NAME, lease -> {}).replayed()).isTrue();
    }
  }

  @Test
  void aMissingProgramIsNamed(@TempDir Path folder) {
    assertThatThrownBy(TestCluster.builder().binary(folder.resolve("none"))::start)
        .hasMessageContaining("set TENURE_BIN");
  }
}
