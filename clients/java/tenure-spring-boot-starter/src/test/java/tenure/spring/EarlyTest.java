package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import tenure.Name;
import tenure.Tenure;
import tenure.spring.InShop.State;
import tenure.testing.Fault;
import tenure.testing.Operation;

/** Early returns of methods and requests that have receipts. */
final class EarlyTest extends InStore {
  private final Name ofMethod = Name.of("early", key);

  private long refuseCompletes(Name name) {
    // Another test may have left the shared client with a failed complete.
    client.once(Name.of("healthy", key), lease -> {});
    return InShop.CLUSTER.fault(Fault.answer("no_leader").on(Operation.COMPLETE).on(name).always());
  }

  @Test
  void aMethodReturnsAfterItsCommit() {
    refuseCompletes(ofMethod);
    long id = purchases.addEarly(key);
    assertThat(rows()).isOne();
    heal();
    assertThat(purchases.addEarly(key)).isEqualTo(id);
  }

  @Test
  void aMethodInItsCallersTransactionWaits() throws Exception {
    assertWaits(() -> threads.submit(() -> purchases.write(() -> purchases.addEarly(key))));
  }

  @Test
  void aRequestWaitsForItsMethod() throws Exception {
    var filter =
        filter(InShop.CLUSTER.client(it -> it.timeout(Duration.ofMinutes(1))))
            .receipt(false)
            .build();
    assertWaits(
        () -> threads.submit(() -> send(filter, request(key), lease -> purchases.addEarly(key))));
  }

  private void assertWaits(Supplier<Future<?>> start) throws Exception {
    long fault = refuseCompletes(ofMethod);
    Future<?> call = start.get();
    await().forever().until(() -> InShop.CLUSTER.fired(fault) > 4);
    assertThat(call.isDone()).isFalse();
    heal();
    call.get();
    assertThat(InShop.state(client, ofMethod)).isEqualTo(State.COMPLETE);
  }

  @Test
  void aPendingResponseFreesItsPlaceAndDelaysTheDrain() throws Exception {
    Tenure own = InShop.CLUSTER.client(it -> it.timeout(Duration.ofHours(1)));
    var filter = filter(own).returnEarly(true).runningLimit(1).build();
    Name name = filter.nameOf("ada", key);
    refuseCompletes(name);
    assertThat(buy(filter, key)).startsWith("200");
    assertThat(buy(filter, key + 1)).startsWith("200");
    CompletableFuture<Void> drained = new CompletableFuture<>();
    filter.stop(() -> drained.complete(null));
    assertThat(drained).isNotDone();
    heal();
    drained.get();
    assertThat(InShop.state(client, name)).isEqualTo(State.COMPLETE);
  }
}
