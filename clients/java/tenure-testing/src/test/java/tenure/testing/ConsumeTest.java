package tenure.testing;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.OptionalLong;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.CallReport;
import tenure.Consumed;
import tenure.InProgressException;
import tenure.InvalidArgumentException;
import tenure.LeaseLostException;
import tenure.Name;
import tenure.Options;
import tenure.RetryLaterException;
import tenure.Tenure;

/** What the shared scenarios of {@code consume} cannot express. */
@Timeout(120)
@ExtendWith(TenureExtension.class)
class ConsumeTest {
  private static final Options ONE_TRY = Options.defaults().waitUpTo(Duration.ZERO);
  private static final Logger LOG = Logger.getLogger("tenure");
  private static TestCluster cluster;

  private final Name name = Name.of(UUID.randomUUID().toString(), "order");
  private final Name other = Name.of(name.scope(), "other");
  private final List<CallReport> reports = new CopyOnWriteArrayList<>();
  private final List<Boolean> runs = new CopyOnWriteArrayList<>();
  @AutoClose private final Tenure tenure = cluster.client(it -> it.callListener(reports::add));

  @BeforeAll
  static void share(TestCluster started) {
    cluster = started;
  }

  @AfterEach
  void heal() {
    cluster.clearFaults();
    LOG.setFilter(null);
  }

  @Test
  void theFirstFailureIsLoggedIfNoNodeHasEverResponded() throws IOException {
    List<String> logged = new CopyOnWriteArrayList<>();
    LOG.setFilter(entry -> !logged.add(entry.getMessage()));
    HttpServer notFound = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    notFound.start();
    String endpoint = "127.0.0.1:" + notFound.getAddress().getPort();
    try (Tenure lost =
        Tenure.builder().endpoints(endpoint).timeout(Duration.ofMillis(100)).build()) {
      for (String scope : List.of("a", "b")) {
        assertThatThrownBy(() -> lost.consume(Name.of(scope, "k"), ONE_TRY, lease -> {}))
            .isInstanceOf(RetryLaterException.class);
      }
    } finally {
      notFound.stop(0);
    }
    tenure.acquire(name);
    assertThatThrownBy(() -> tenure.consume(name, ONE_TRY, lease -> {}))
        .isInstanceOf(RetryLaterException.class);
    assertThat(logged)
        .filteredOn(it -> it.contains("is waiting"))
        .singleElement()
        .asString()
        .startsWith("a message in a is");
  }

  @Test
  void aWrappedLossOfTheLeaseRunsAgainAndEachRunIsReported() throws IOException {
    Consumed done =
        tenure.consume(
            name,
            Options.defaults().lease(Duration.ofSeconds(3)),
            lease -> {
              runs.add(lease.mayHaveRun());
              if (runs.size() == 1) {
                tenure.release(name, lease.token());
                throw new IOException(lease.lost().toCompletableFuture().join());
              }
            });
    assertThat(done).isEqualTo(new Consumed(true, true));
    assertThat(runs).containsExactly(false, true);
    tenure.consume(name, lease -> runs.add(false));
    assertThat(reports)
        .map(it -> it.operation() + " " + it.outcome())
        .containsExactly("once lost", "once ran", "once replayed");
  }

  @Test
  void theErrorsOfOtherLeasesAreTheActionsOwn() {
    tenure.acquire(other);
    assertThatThrownBy(() -> tenure.consume(name, lease -> tenure.once(other, inner -> {})))
        .isInstanceOf(InProgressException.class);
    var foreign = new LeaseLostException("stolen", OptionalLong.empty());
    assertThatThrownBy(() ->
            tenure.consume(
                name,
                lease -> {
                  runs.add(lease.mayHaveRun());
                  throw foreign;
                }))
        .isSameAs(foreign);
    assertThat(runs).containsExactly(false);
  }

  @Test
  void aNestedCallForTheSameKeyIsRefusedInEachForm() {
    assertThatThrownBy(() -> tenure.once(name, lease -> tenure.consume(name, inner -> {})))
        .isInstanceOf(InvalidArgumentException.class);
    var async = tenure.async();
    assertThatThrownBy(
            async.consume(name, lease -> async.consume(name, inner -> completedFuture(null)))::join)
        .hasCauseInstanceOf(InvalidArgumentException.class);
  }

  @Test
  void anInvalidKeyNamesItsField() {
    for (String key : List.of(" ", "x".repeat(3 << 20))) {
      assertThatThrownBy(() -> tenure.consume(Name.of("s", key), lease -> {}))
          .isInstanceOfSatisfying(
              InvalidArgumentException.class, error -> assertThat(error.field()).contains("key"));
    }
  }

  @Test
  void theOptionsThatOnlyOnceHasAreIgnored() {
    tenure.acquire(other, Options.defaults().attempt("shared"));
    Options options = ONE_TRY.attempt("shared").notAfterMs(1).returnEarly(true);
    assertThatThrownBy(() -> tenure.consume(other, options, lease -> {}))
        .isInstanceOf(RetryLaterException.class)
        .hasCauseInstanceOf(InProgressException.class);
    assertThat(tenure.consume(name, options, lease -> {})).isEqualTo(new Consumed(true, true));
  }

  @Test
  void anInterruptAfterTheActionDoesNotFailTheCall() {
    cluster.fault(Fault.answer("no_leader").on(Operation.COMPLETE).always());
    Consumed done = tenure.consume(name, lease -> Thread.currentThread().interrupt());
    assertThat(Thread.interrupted()).isTrue();
    assertThat(done).isEqualTo(new Consumed(true, false));
    cluster.clearFaults();
    assertThat(tenure.consume(name, lease -> {}).ran()).isFalse();
  }

  @Test
  void aClosedClientAsksForAnotherDelivery() {
    tenure.close();
    assertThatThrownBy(() -> tenure.consume(name, lease -> {}))
        .isInstanceOf(RetryLaterException.class);
  }

  @Test
  void aRefusalIsLoggedAtOnceAndOncePerScopeButAHeldKeyIsNot() {
    List<String> logged = new CopyOnWriteArrayList<>();
    LOG.setFilter(record -> !logged.add(record.getMessage()));
    tenure.acquire(other);
    CompletableFuture<?> held = tenure.async().consume(other, ONE_TRY, it -> completedFuture(null));
    assertThatThrownBy(held::join).hasCauseInstanceOf(RetryLaterException.class);
    cluster.fault(Fault.answer("storage_full").on(Operation.ACQUIRE).times(3));
    tenure.consume(name, lease -> {});
    assertThat(logged)
        .filteredOn(line -> line.contains(name.scope()))
        .singleElement()
        .asString()
        .contains("is waiting", "storage_full");
  }
}
