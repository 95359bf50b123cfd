package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.awaitility.Awaitility.await;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static tenure.spring.InShop.CLUSTER;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import tenure.Lease;
import tenure.Name;
import tenure.Options;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.UnavailableException;
import tenure.spring.web.IdempotencyFilter;
import tenure.testing.Fault;

/** The fallback is never worse than no fallback, and a long outage does not tie up the service. */
final class FallbackRulesTest extends InStore {
  private static final Options UNJOINED = Options.defaults().join(false);

  private final CountDownLatch firstMayEnd = new CountDownLatch(1);
  @AutoClose private Tenure own;
  private IdempotencyFilter filter;

  private void beginOutage(Duration timeout) {
    own =
        CLUSTER
            .clientBuilder()
            .timeout(timeout)
            .closeTimeout(Duration.ofMillis(10))
            .fallbackTimeout(Duration.ofMillis(100))
            .fallbackCooldown(Duration.ofHours(1))
            .fallbackLimit(1)
            .build();
    filter = filter(own).fallback(true).build();
    CLUSTER.fault(Fault.answer("no_leader").always());
  }

  @Test
  void aPathWithoutItsReceiptHoldsNoTransactionAndNeverFallsBack() throws Exception {
    beginOutage(Duration.ofMillis(200));
    var excluding = filter(own).fallback(true).receiptExclude(List.of("/carts/*/pay")).build();
    var checkout = request(key);
    checkout.setRequestURI("/carts/7/pay");
    assertThat(send(excluding, checkout, lease -> "ran")).startsWith("503");
    assertThat(send(excluding, request(key + 1), Lease::isFallback)).isEqualTo("200 true");

    CLUSTER.clearFaults();
    excluding = filter(client).receiptExclude(List.of("/carts/*/pay")).build();
    for (int sends = 0; sends < 2; sends++) {
      checkout = request(key + 2);
      checkout.setRequestURI("/carts/7/pay");
      assertThat(
              send(
                  excluding,
                  checkout,
                  lease -> purchases.add(key) > 0 && isActualTransactionActive()))
          .isEqualTo("200 false");
    }
    assertThat(rows()).isOne();
    assertThat(send(excluding, request(key + 3), lease -> isActualTransactionActive()))
        .isEqualTo("200 true");
    assertThatThrownBy(() -> filter(client).receiptExclude(List.of("pay")))
        .hasMessageContaining("takes paths");
  }

  private void occupyTheOnlySlot() {
    CompletableFuture<Void> isRunning = new CompletableFuture<>();
    var unused =
        threads.submit(() ->
            send(
                filter,
                request(key),
                lease -> {
                  isRunning.complete(null);
                  firstMayEnd.await();
                  return "";
                }));
    isRunning.join();
  }

  /** Returns when the request is waiting, or has its response. */
  private Future<String> sendBeyondTheLimit(IdempotencyFilter to, String name) {
    CompletableFuture<Thread> sender = new CompletableFuture<>();
    Future<String> response =
        threads.submit(() -> {
          sender.complete(Thread.currentThread());
          return send(to, request(name), Lease::isFallback);
        });
    await()
        .forever()
        .until(() -> response.isDone() || sender.join().getState() == Thread.State.WAITING);
    return response;
  }

  @Test
  void aRequestBeyondTheLimitGetsAFreedSlot() throws Exception {
    beginOutage(Duration.ofHours(1));
    occupyTheOnlySlot();
    Future<String> second = sendBeyondTheLimit(filter, key + 2);
    firstMayEnd.countDown();
    assertThat(second.get()).isEqualTo("200 true");
  }

  @Test
  void aRequestBeyondTheLimitTriesTheClusterDuringTheCooldown() throws Exception {
    beginOutage(Duration.ofHours(1));
    occupyTheOnlySlot();
    Future<String> second = sendBeyondTheLimit(filter, key + 2);
    heal();
    assertThat(second.get()).isEqualTo("200 false");
    firstMayEnd.countDown();
    await()
        .forever()
        .until(() ->
            client.get(filter.nameOf("ada", key + 2)).orElseThrow()
                instanceof StoredRecord.Complete);
  }

  @Test
  void aDuplicateWithAWaitGetsTheResponseOfAFallback() throws Exception {
    beginOutage(Duration.ofHours(1));
    occupyTheOnlySlot();
    var waiting = filter(own).fallback(true).waitUpTo(Duration.ofMinutes(1)).build();
    Future<String> duplicate = sendBeyondTheLimit(waiting, key);
    firstMayEnd.countDown();
    assertThat(duplicate.get()).isEqualTo("200 ");
  }

  @Test
  void aLongOutageFailsInnerAcquiresAndExcessRequestsUntilAProbeSucceeds() throws Exception {
    beginOutage(Duration.ofMillis(300));
    Name mail = Name.of("mail", key);
    String response =
        send(
            filter,
            request(key),
            lease -> {
              // The other client's own timeout is much longer.
              Tenure patient = CLUSTER.client(settings -> settings.timeout(Duration.ofHours(1)));
              assertThatThrownBy(() -> patient.once(Name.of("early", key), UNJOINED, inner -> {}))
                  .hasMessageContaining("longer than the client's timeout");
              assertThatThrownBy(() -> own.once(mail, UNJOINED, inner -> {}))
                  .isInstanceOf(UnavailableException.class)
                  .hasMessageContaining("longer than the client's timeout");
              assertThat(buy(filter, key + 2)).startsWith("503").contains("too_many_running");

              Options explicit = UNJOINED.timeout(Duration.ofMillis(100));
              assertThatThrownBy(() -> own.once(mail, explicit, inner -> {}))
                  .hasMessageNotContaining("longer than");
              assertThatThrownBy(threads.submit(() -> own.once(mail, outside -> {}))::get)
                  .hasMessageNotContaining("longer than");

              heal();
              await()
                  .pollInSameThread()
                  .forever()
                  .until(() ->
                      catchThrowable(
                              () -> patient.once(Name.of("late", key), UNJOINED, inner -> {}))
                          == null);
              return "sent";
            });
    assertThat(response).isEqualTo("200 sent");
  }
}
