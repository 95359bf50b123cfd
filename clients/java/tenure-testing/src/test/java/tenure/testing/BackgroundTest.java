package tenure.testing;

import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.Cause;
import tenure.Lease;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tenure.Waited;

/** What must go on, whatever the caller does. */
@Timeout(60)
@ExtendWith(TenureExtension.class)
class BackgroundTest {
  private static final Name NAME = Name.of("s", "k");

  @Test
  void anEndingOutlastsItsCallsTimeout(TestCluster cluster, Tenure tenure) {
    tenure.get(NAME);
    Lease lease =
        tenure.lease(
            NAME, Options.defaults().lease(Duration.ofHours(1)).timeout(Duration.ofSeconds(2)));
    cluster.fault(Fault.answer("no_leader").on(Operation.RELEASE).always());
    lease.end(Cause.FAILED);
    cluster.clearFaults();
    assertThat(tenure.await(NAME, Duration.ofSeconds(30))).isInstanceOf(Waited.Absent.class);
  }

  @Test
  void callbacksThatBlockHoldUpNoOthers(Tenure tenure) {
    int count = Runtime.getRuntime().availableProcessors() + 8;
    CountDownLatch running = new CountDownLatch(count);
    var calls =
        IntStream.range(0, count)
            .mapToObj(key ->
                tenure
                    .async()
                    .once(
                        Name.of("s", key),
                        Boolean.class,
                        lease -> {
                          running.countDown();
                          return CompletableFuture.completedFuture(
                              running.await(20, TimeUnit.SECONDS));
                        }))
            .toList();
    assertThat(calls).allMatch(call -> call.join().value());
  }
}
