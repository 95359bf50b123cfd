package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Which acquires are resent when the leader changes while their responses are overdue. */
@Timeout(120)
class EarlyResendTest {
  private static final Name NAME = Name.of("s", "k");
  private static final Duration LONG = Duration.ofHours(1);
  private static final Options OPTIONS = Options.defaults().lease(LONG);

  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final FakeNode node = new FakeNode(threads);
  private final Tenure tenure =
      Tenure.builder()
          .ignoreEnvironment()
          .followLeader(false)
          .dialTimeout(LONG)
          .sendTimeout(LONG)
          .timeout(LONG)
          .endpoints(node.address())
          .build();

  EarlyResendTest() throws IOException {}

  @AfterEach
  void stop() {
    node.acquiresGoOn.complete(null);
    tenure.close();
    node.close();
    threads.shutdown();
  }

  @Test
  void aLowLevelAcquireIsNotResent() throws Exception {
    assertSentOnce(() -> tenure.acquire(NAME, OPTIONS));
  }

  @Test
  void aSuppliedAttemptIsNotResent() throws Exception {
    assertSentOnce(() -> tenure.lease(NAME, OPTIONS.attempt("mine")));
  }

  private void assertSentOnce(Supplier<Object> acquire) throws Exception {
    node.headers.put("x-tenure-leader", "old:1");
    node.answer("/v1/withdraw", 200, "{\"outcome\":\"withdrawn\"," + FakeNode.AT + "}");
    tenure.release(NAME, 7);
    node.acquiresGoOn = new CompletableFuture<>();
    var staying = CompletableFuture.supplyAsync(acquire, threads);
    node.acquiresArrived.acquire();
    // The acquire of a later lease is resent, so the first one has had its reason too.
    var resent =
        CompletableFuture.supplyAsync(() -> tenure.lease(Name.of("s", "other"), OPTIONS), threads);
    node.acquiresArrived.acquire();
    node.headers.put("x-tenure-leader", "new:1");
    while (acquiresOf("other") < 2) {
      node.acquiresArrived.acquire();
    }
    node.acquiresGoOn.complete(null);
    resent.join().close();
    if (staying.join() instanceof Lease lease) {
      lease.close();
    }
    assertThat(acquiresOf("k")).isEqualTo(1);
  }

  private long acquiresOf(String key) {
    return node.commands.stream()
        .filter(command -> command.getKey().equals("/v1/acquire"))
        .filter(command -> command.getValue().path("key").asString().equals(key))
        .count();
  }
}
