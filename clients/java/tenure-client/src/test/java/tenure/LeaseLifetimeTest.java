package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** How long a lease stays in memory. */
@Timeout(60)
class LeaseLifetimeTest {
  private static final Name NAME = Name.of("s", "k");

  @AutoClose private final FakeNode node = new FakeNode();
  private final TenureBuilder settings =
      Tenure.builder()
          .ignoreEnvironment()
          .dialTimeout(Duration.ofSeconds(30))
          .timeout(Duration.ofSeconds(50))
          .endpoints(node.address());

  LeaseLifetimeTest() throws IOException {
    node.answer("/v1/batch", 413, "too large");
  }

  @Test
  void aChainOfCallsDoesNotKeepItsLeasesInMemory() {
    List<WeakReference<Lease>> leases = new CopyOnWriteArrayList<>();
    CompletableFuture<Lease> last = new CompletableFuture<>();
    try (Tenure tenure = settings.build()) {
      startNext(tenure, leases, last);
      Lease held = last.join();
      while (leases.stream().filter(lease -> lease.get() != null).count() > 4) {
        System.gc();
      }
      assertThat(held.token()).isEqualTo(7);
    }
  }

  private static void startNext(
      Tenure tenure, List<WeakReference<Lease>> leases, CompletableFuture<Lease> last) {
    Action<CompletableFuture<String>, Exception> action =
        lease -> {
          leases.add(new WeakReference<>(lease));
          if (leases.size() < 20) {
            startNext(tenure, leases, last);
          } else {
            last.complete(lease);
          }
          return CompletableFuture.completedFuture("done");
        };
    tenure.async().withLease(NAME, Options.defaults().returnEarly(true), action);
  }
}
