package tenure.testing;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.Codec;
import tenure.Lease;
import tenure.Name;
import tenure.NotRecordedException;
import tenure.Options;
import tenure.Replay;
import tenure.ResultWarning;
import tenure.Tenure;

/** Early returns. tests/clients has the scenarios of all languages. */
@Timeout(120)
@ExtendWith(TenureExtension.class)
class EarlyTest {
  private static final Name NAME = Name.of("s", "k");
  private static final Options EARLY = Options.defaults().returnEarly(true);
  private static final Fault OUTAGE = Fault.answer("no_leader").on(Operation.COMPLETE).on(NAME);

  @Test
  void aLaterFailureIsReported(TestCluster cluster) {
    List<ResultWarning> warnings = new CopyOnWriteArrayList<>();
    cluster.fault(Fault.steal().on(Operation.COMPLETE));
    try (Tenure tenure = cluster.client(it -> it.resultListener(warnings::add))) {
      tenure.once(NAME, EARLY, lease -> {});
    }
    assertThat(warnings).map(ResultWarning::reason).containsExactly("not_recorded");
  }

  @Test
  void aCallWithAShortLeaseWaits(TestCluster cluster, Tenure tenure) {
    cluster.fault(Fault.steal().on(Operation.COMPLETE));
    Lease lease = tenure.lease(NAME, EARLY.lease(Duration.ofMillis(1100)));
    assertThatThrownBy(() -> lease.record(Codec.none(), null))
        .isInstanceOf(NotRecordedException.class);
  }

  @Test
  void anEnclosingCallTimesOutAndIsRecordedLater(TestCluster cluster, Tenure tenure) {
    Name outer = Name.of("s", "outer");
    tenure.get(outer);
    cluster.fault(OUTAGE.always());
    assertThatThrownBy(() ->
            tenure.once(
                outer,
                EARLY.timeout(Duration.ofSeconds(3)),
                lease -> tenure.once(NAME, EARLY, inner -> {})))
        .isInstanceOf(NotRecordedException.class)
        .hasMessageContaining("inner call");
    cluster.clearFaults();
    tenure.close();
    assertThat(cluster.client().acquire(outer)).isInstanceOf(Replay.class);
  }

  @Test
  void aNormalExitWaitsForTheResult(TestCluster cluster, Tenure tenure) throws Exception {
    cluster.fault(OUTAGE.times(7));
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    Process program =
        new ProcessBuilder(
                java,
                "-XX:TieredStopAtLevel=1",
                "-cp",
                System.getProperty("java.class.path"),
                WithoutClose.class.getName(),
                cluster.endpoints().get(0))
            .start();
    assertThat(program.waitFor()).isZero();
    assertThat(tenure.acquire(NAME)).isInstanceOf(Replay.class);
  }

  static final class WithoutClose {
    private WithoutClose() {}

    public static void main(String[] endpoints) {
      Tenure.builder()
          .endpoints(endpoints)
          .timeout(Duration.ofMinutes(1))
          .build()
          .once(NAME, EARLY, lease -> {});
    }
  }
}
