package tenure.testing;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tenure.InvalidArgumentException;
import tenure.Lease;
import tenure.Name;
import tenure.Options;
import tenure.Payload;
import tenure.Replay;
import tenure.Tenure;

/** A complete whose TTL is refused, by the node or by the client, still has a result. */
@Timeout(120)
@ExtendWith(TenureExtension.class)
class InvalidTtlTest {
  private static final Duration OF_ACQUIRE = Duration.ofHours(3);
  private static final Payload FIRST = Payload.ofText("first");
  private static Tenure tenure;

  @BeforeAll
  static void connect(TestCluster cluster) {
    tenure = cluster.client();
  }

  private static Lease refused(Name name, Payload payload, long seconds) {
    Lease lease = tenure.lease(name, Options.defaults().ttl(OF_ACQUIRE));
    assertThatThrownBy(() -> lease.complete(payload, Duration.ofSeconds(seconds)))
        .isInstanceOf(InvalidArgumentException.class);
    return lease;
  }

  private static void assertStored(Name name, Payload payload, Duration ttl) {
    assertThat(tenure.acquire(name))
        .isInstanceOfSatisfying(
            Replay.class,
            replay -> {
              assertThat(replay.payload()).isEqualTo(payload);
              assertThat(replay.expiresMs() - replay.completedMs()).isEqualTo(ttl.toMillis());
            });
  }

  @ParameterizedTest
  @ValueSource(longs = {0, -1, 400_000_000})
  void closingStoresTheResultWithTheTtlOfTheAcquire(long seconds) {
    refused(Name.of("text", seconds), FIRST, seconds).close();
    assertStored(Name.of("text", seconds), FIRST, OF_ACQUIRE);
    refused(Name.of("none", seconds), null, seconds).close();
    assertStored(Name.of("none", seconds), null, OF_ACQUIRE);
  }

  @ParameterizedTest
  @ValueSource(longs = {0, -1})
  void theCallerCanStillCompleteOrRelease(long seconds) {
    try (Lease lease = refused(Name.of("again", seconds), FIRST, seconds)) {
      lease.complete(Payload.ofText("second"), Duration.ofHours(1));
    }
    assertStored(Name.of("again", seconds), Payload.ofText("second"), Duration.ofHours(1));
    try (Lease lease = refused(Name.of("released", seconds), FIRST, seconds)) {
      lease.release();
    }
    assertThat(tenure.get(Name.of("released", seconds))).isEmpty();
  }

  @Test
  void aResultThatIsAlsoTooLargeLeavesAMark() {
    Name name = Name.of("large", 1);
    refused(name, Payload.ofText("x".repeat(2 << 20)), -1).close();
    assertThat(tenure.acquire(name))
        .isInstanceOfSatisfying(Replay.class, it -> assertThat(it.payload().isMark()).isTrue());
  }
}
