package tenure.testing;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tenure.Action;
import tenure.Codec;
import tenure.Items;
import tenure.LeaseLostException;
import tenure.LockOptions;
import tenure.Name;
import tenure.Options;
import tenure.Outcomes;
import tenure.Tenure;

/** What is particular to Java's locks. The suite of all clients has the rest. */
@Timeout(60)
@ExtendWith(TenureExtension.class)
class LockTest {
  private static final Name NAME = Name.of("s", "k");
  private static final LockOptions TRY = LockOptions.defaults().timeout(Duration.ZERO);

  private static void hang() throws InterruptedException {
    new CountDownLatch(1).await();
  }

  @Test
  void aLostLockInterruptsItsBlockAndIsAnError(Tenure tenure) {
    LockOptions brief = LockOptions.defaults().lease(Duration.ofSeconds(2));
    assertThatThrownBy(() ->
            tenure.lock(
                NAME,
                brief,
                lock -> {
                  tenure.release(NAME, lock.token());
                  hang();
                }))
        .isInstanceOf(LeaseLostException.class);
    assertThat(Thread.interrupted()).isFalse();
  }

  @Test
  void aLossThatOnlyTheReleaseRevealsIsAnError(Tenure tenure) {
    assertThatThrownBy(() -> tenure.lock(NAME, lock -> tenure.release(NAME, lock.token())))
        .isInstanceOf(LeaseLostException.class);

    List<String> warnings = new CopyOnWriteArrayList<>();
    Logger log = Logger.getLogger("tenure");
    log.setFilter(entry -> warnings.add(entry.getMessage()));
    try {
      assertThatThrownBy(() ->
              tenure.withLease(
                  NAME,
                  Options.defaults(),
                  lease -> {
                    tenure.release(NAME, lease.token());
                    return "done";
                  }))
          .isInstanceOf(LeaseLostException.class);
      tenure.withLease(
          NAME, Options.defaults(), lease -> tenure.complete(NAME, lease.token(), null));
    } finally {
      log.setFilter(null);
    }
    assertThat(warnings).singleElement().asString().contains("was lost before its block ended");
  }

  @Test
  void aResultAfterMaxHoldIsStillStored(Tenure tenure) {
    Options bounded = Options.defaults().maxHold(Duration.ofMillis(1));
    tenure.once(
        NAME,
        String.class,
        bounded,
        lease -> {
          lease.lost().toCompletableFuture().join();
          return "late";
        });
    assertThat(Thread.interrupted()).isFalse();
    assertThat(tenure.once(NAME, String.class, lease -> "again").value()).isEqualTo("late");

    assertThatThrownBy(() -> tenure.once(Name.of("s", "hung"), bounded, lease -> hang()))
        .isInstanceOf(LeaseLostException.class);
  }

  @Test
  void closeCancelsWaitersAndLetsABlockReleaseItsLock(TestCluster cluster, Tenure other) {
    Tenure tenure = cluster.client();
    CompletableFuture<Void> work = new CompletableFuture<>();
    var holder = holdUntil(tenure, work);
    var waiter = tenure.async().lock(NAME, LockOptions.defaults(), lock -> completedFuture("ran"));
    var unused = waiter.whenComplete((value, error) -> work.complete(null));

    tenure.close();

    assertThat(waiter).isCancelled();
    // The waiter's withdrawal has ended a grant that crossed its cancellation.
    assertThat(other.<Boolean, RuntimeException>withLock(NAME, TRY, lock -> true)).isTrue();
    assertThat(holder.join()).isNull();
    assertThatThrownBy(() -> tenure.lock(NAME, lock -> {}))
        .isInstanceOf(IllegalStateException.class);
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void theActionOfABatchCanUseAClientThatIsClosing(boolean isAsync, TestCluster cluster)
      throws InterruptedException {
    Tenure tenure = cluster.clientBuilder().closeTimeout(Duration.ofHours(1)).build();
    CompletableFuture<Void> work = new CompletableFuture<>();
    var holder = holdUntil(tenure, work);
    var waiter = tenure.async().lock(NAME, LockOptions.defaults(), lock -> work);
    Thread closer = new Thread(tenure::close);
    Action.ForAll<String, List<Void>> action =
        (keys, leases) -> {
          closer.start();
          assertThatThrownBy(waiter::get).isInstanceOf(CancellationException.class);
          tenure.lock(Name.of("batch", "inner"), lock -> {});
          return null;
        };
    Items<String> items = Items.of(List.of("1", "2"), key -> Name.of("batch", key));

    Outcomes<Void> outcomes =
        isAsync
            ? tenure
                .async()
                .onceTogether(
                    items,
                    Codec.none(),
                    Options.defaults(),
                    (keys, leases) -> completedFuture(action.run(keys, leases)))
                .join()
            : tenure.onceTogether(items, Codec.none(), Options.defaults(), action);

    work.complete(null);
    holder.join();
    closer.join();
    assertThat(outcomes.committable()).isEqualTo(2);
  }

  /** Returns once the lock is held. Its block ends with {@code work}. */
  private static CompletableFuture<Void> holdUntil(Tenure tenure, CompletableFuture<Void> work) {
    CompletableFuture<Void> entered = new CompletableFuture<>();
    var holder =
        tenure
            .async()
            .lock(
                NAME,
                LockOptions.defaults(),
                lock -> {
                  entered.complete(null);
                  return work;
                });
    entered.join();
    return holder;
  }
}
