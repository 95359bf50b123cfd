package tenure.testing;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.math.BigDecimal;
import java.time.DayOfWeek;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.Codec;
import tenure.ItemOutcome;
import tenure.ItemOutcome.Status;
import tenure.Items;
import tenure.Lease;
import tenure.LeaseLostException;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tools.jackson.core.type.TypeReference;

/** The safe defaults that the shared scenarios cannot express. */
@Timeout(120)
@ExtendWith(TenureExtension.class)
class DefaultsTest {
  private static final Options DEFAULTS = Options.defaults();
  private static TestCluster cluster;

  private final String scope = UUID.randomUUID().toString();
  @AutoClose private final Tenure tenure = cluster.client(it -> it.callListener(report -> {}));

  @BeforeAll
  static void share(TestCluster started) {
    cluster = started;
  }

  private Name fresh() {
    return Name.of(scope, UUID.randomUUID());
  }

  private boolean leavesTrace(Consumer<Lease> read) {
    Name name = fresh();
    assertThatThrownBy(() ->
            tenure.once(
                name,
                lease -> {
                  read.accept(lease);
                  throw new ArithmeticException();
                }))
        .isInstanceOf(ArithmeticException.class);
    return tenure.get(name).isPresent();
  }

  @Test
  void onlyAQuestionAboutEarlierRunsLeavesATrace() {
    assertThat(leavesTrace(lease -> assertThat(lease.mayHaveRun()).isFalse())).isTrue();
    assertThat(leavesTrace(lease -> assertThat(lease.tookOver()).isEmpty())).isTrue();
    assertThat(leavesTrace(lease -> assertThat(lease.acquired().mayHaveRun()).isFalse())).isTrue();
    assertThat(leavesTrace(lease -> assertThat(lease.toString()).contains("=" + lease.token())))
        .isFalse();
  }

  @Test
  void theFirstCallerOfAPlainMapGetsWhatADuplicateGets() {
    Codec<Map<String, Object>> codec = Codec.json(new TypeReference<>() {});
    Map<String, Object> value =
        Map.of("id", 7L, "day", DayOfWeek.MONDAY, "price", new BigDecimal("10.50"));
    Name name = fresh();
    Map<String, Object> first = tenure.once(name, codec, DEFAULTS, lease -> value).value();
    assertThat(first)
        .containsEntry("id", 7)
        .isEqualTo(tenure.once(name, codec, DEFAULTS, lease -> null).value());
    assertThat(
            tenure
                .async()
                .once(fresh(), codec, DEFAULTS, lease -> completedFuture(value))
                .join()
                .value())
        .isEqualTo(first);
    assertThat(
            tenure
                .onceMany(
                    Items.of(List.of(fresh()), same -> same),
                    codec,
                    DEFAULTS,
                    (item, lease) -> value)
                .items()
                .get(0)
                .value())
        .isEqualTo(first);
  }

  @Test
  void theFirstCallerOfATypedMapKeepsItsObject() {
    Codec<Map<String, Long>> codec = Codec.json(new TypeReference<>() {});
    Map<String, Long> value = Map.of("id", 7L);
    assertThat(tenure.once(fresh(), codec, DEFAULTS, lease -> value).value()).isSameAs(value);
  }

  @Test
  void aMismatchOrAnInvalidKeyDoesNotStopABatch() {
    tenure.once(Name.of(scope, "reused"), DEFAULTS.fingerprint("a".repeat(16)), lease -> {});
    var items =
        Items.of(List.of("reused", " ", "null", "last"), (String key) -> Name.of(scope, key))
            .fingerprints(key -> "b".repeat(16));
    assertThat(tenure.onceMany(items, Codec.none(), DEFAULTS, (item, lease) -> null).items())
        .map(ItemOutcome::status)
        .containsExactly(Status.FAILED, Status.FAILED, Status.FAILED, Status.RAN);
  }

  @Test
  void anActionThatHasNotFinishedStopsABatch() {
    var items = Items.of(List.of(fresh(), fresh()), (Name same) -> same);
    assertThat(
            tenure
                .onceMany(
                    items,
                    Codec.json(Object.class),
                    DEFAULTS,
                    (item, lease) -> new CompletableFuture<>())
                .items())
        .map(ItemOutcome::status)
        .containsExactly(Status.FAILED, Status.IN_PROGRESS);
  }

  @Test
  void aBlockThatHasLostItsLeaseFails() {
    Name name = fresh();
    assertThatThrownBy(() ->
            tenure.withLease(
                name,
                DEFAULTS,
                lease -> {
                  tenure.release(name, lease.token());
                  return tenure.acquire(name);
                }))
        .isInstanceOf(LeaseLostException.class);
  }
}
