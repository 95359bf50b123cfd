package tenure.testing;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.LockOptions;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;

/** A client with more waiters than connections for waits. */
@Timeout(120)
@ExtendWith(TenureExtension.class)
class WaitersTest {
  @Test
  void aFurtherWaiterGetsItsTurnAtAContendedRecord(TestCluster cluster, Tenure tenure) {
    Tenure rivals = cluster.client();
    Name held = Name.of("s", "held");
    Name contended = Name.of("s", "contended");
    rivals.acquire(held, Options.defaults().lease(Duration.ofHours(1)));
    AtomicBoolean isOver = new AtomicBoolean();
    List<CompletableFuture<?>> calls = new ArrayList<>();
    for (int i = 0; i < 34; i++) {
      calls.add(tenure.async().await(held, Duration.ofHours(1)));
    }
    // With three rivals, the leader always has a waiter to hand the record to.
    List<CompletableFuture<Void>> contending = new ArrayList<>();
    for (int i = 0; i < 3; i++) {
      CompletableFuture<Void> hasRun = new CompletableFuture<>();
      contending.add(contend(rivals, contended, hasRun, isOver));
      hasRun.join();
    }
    try {
      Options patient = Options.defaults().waitUpTo(Duration.ofSeconds(40));
      String result = tenure.withLease(contended, patient, lease -> "ran");
      assertThat(result).isEqualTo("ran");
    } finally {
      isOver.set(true);
      calls.forEach(call -> call.cancel(false));
      contending.forEach(CompletableFuture::join);
    }
  }

  private static CompletableFuture<Void> contend(
      Tenure tenure, Name name, CompletableFuture<Void> hasRun, AtomicBoolean isOver) {
    if (isOver.get()) {
      return completedFuture(null);
    }
    return tenure
        .async()
        .lock(
            name,
            LockOptions.defaults(),
            lock -> {
              hasRun.complete(null);
              return new CompletableFuture<>().completeOnTimeout(null, 100, MILLISECONDS);
            })
        .thenCompose(done -> contend(tenure, name, hasRun, isOver));
  }
}
