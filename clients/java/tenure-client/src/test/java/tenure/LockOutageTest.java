package tenure;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Locks, cancellation and closing while the cluster is in trouble. */
@Timeout(60)
class LockOutageTest {
  private static final Name NAME = Name.of("outage", "k");

  private final Logger log = Logger.getLogger("tenure");
  private final BlockingQueue<String> warnings = new LinkedBlockingQueue<>();
  @AutoClose private final FakeNode node = new FakeNode();
  private final TenureBuilder settings =
      Tenure.builder()
          .ignoreEnvironment()
          .dialTimeout(Duration.ofSeconds(30))
          .sendTimeout(Duration.ofHours(1))
          .endpoints(node.address());

  LockOutageTest() throws IOException {
    node.answer("/v1/withdraw", 200, "{\"outcome\":\"withdrawn\"}");
    log.setFilter(entry -> !warnings.add(entry.getMessage()));
  }

  @AfterEach
  void restoreLog() {
    log.setFilter(null);
  }

  private void refuse(String code) {
    node.answer("/v1/acquire", 503, "{\"outcome\":\"refused\",\"code\":\"" + code + "\"}");
  }

  private static CompletableFuture<String> lock(Tenure tenure) {
    return tenure.async().lock(NAME, LockOptions.defaults(), lock -> completedFuture("ran"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"no_leader", "restoring", "storage_full"})
  void aWaitWithoutATimeoutWarnsAndContinues(String code) throws Exception {
    refuse(code);
    try (Tenure tenure = settings.timeout(Duration.ofMillis(100)).build()) {
      CompletableFuture<String> call = lock(tenure);
      String warning = "";
      while (!warning.contains("still waiting for a lock")) {
        warning = warnings.take();
      }
      assertThat(warning).contains(code);
      node.then("/v1/acquire", 200, FakeNode.ACQUIRED);
      assertThat(call.get()).isEqualTo("ran");
    }
  }

  @Test
  void closeGivesUpOnAStalledNodeAndSaysSo() throws InterruptedException {
    node.acquiresGoOn = new CompletableFuture<>();
    try (Tenure tenure =
        settings.timeout(Duration.ofHours(1)).closeTimeout(Duration.ofMillis(50)).build()) {
      CompletableFuture<Lease> call = tenure.async().lease(NAME, Options.defaults());
      node.acquiresArrived.acquire();
      call.cancel(false);
    } finally {
      node.acquiresGoOn.complete(null);
    }
    assertThat(warnings)
        .anyMatch(warning -> warning.contains("withdrawals or releases unconfirmed"));
  }

  @Test
  void whileCloseWaitsOnlyARunningBlockGetsALock() throws InterruptedException {
    Tenure tenure = settings.timeout(Duration.ofHours(1)).build();
    Thread closer = new Thread(tenure::close);
    tenure.lock(
        NAME,
        outer -> {
          refuse("no_leader");
          var waiter = CompletableFuture.supplyAsync(() -> lock(tenure)).join();
          closer.start();
          assertThatThrownBy(waiter::get).isInstanceOf(CancellationException.class);
          node.then("/v1/acquire", 200, FakeNode.ACQUIRED);
          assertThatThrownBy(CompletableFuture.supplyAsync(() -> lock(tenure)).join()::get)
              .hasMessageContaining("closed");
          assertThat(lock(tenure).join()).isEqualTo("ran");
        });
    assertThatThrownBy(lock(tenure)::get).hasMessageContaining("closed");
    closer.join();
  }
}
