package tenure;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A cluster that was restored from an old backup refuses newer commands until it is finalized. */
@Timeout(60)
class NotFinalizedTest {
  private static final Name NAME = Name.of("restored", "k");
  private static final String DETAIL = "run tenure cluster finalize";

  private final Logger log = Logger.getLogger("tenure");
  private final BlockingQueue<String> warnings = new LinkedBlockingQueue<>();
  @AutoClose private final FakeNode node = new FakeNode();

  @AutoClose
  private final Tenure tenure =
      Tenure.builder()
          .ignoreEnvironment()
          .dialTimeout(Duration.ofSeconds(30))
          .timeout(Duration.ofSeconds(50))
          .endpoints(node.address())
          .build();

  NotFinalizedTest() throws IOException {
    String refusal =
        "{\"outcome\":\"refused\",\"code\":\"version_not_finalized\",\"detail\":\"%s\"}"
            .formatted(DETAIL);
    for (String command : List.of("abandon", "withdraw")) {
      node.answer("/v1/" + command, 409, refusal);
    }
    log.setFilter(
        entry -> !(entry.getMessage().contains(DETAIL) && warnings.add(entry.getMessage())));
  }

  @AfterEach
  void restoreLog() {
    log.setFilter(null);
  }

  @Test
  void aRefusedAbandonIsLoggedAndTheCallerGetsTheActionsError() throws InterruptedException {
    var failure = new IllegalStateException("the action failed");
    Options options = Options.defaults().onError(Ending.ABANDON);
    assertThatThrownBy(() ->
            tenure.once(
                NAME,
                options,
                lease -> {
                  throw failure;
                }))
        .isSameAs(failure);
    assertThat(warnings.take()).startsWith("restored is not abandoned");
  }

  @Test
  void aRefusedWithdrawalIsLoggedAndTheCallerGetsTheCallsError() throws InterruptedException {
    node.answer("/v1/acquire", 500, "{\"outcome\":\"unknown\",\"code\":\"internal\"}");
    assertThatThrownBy(() -> tenure.acquire(NAME, Options.defaults().resumable(false)))
        .isInstanceOf(OutcomeUnknownException.class);
    assertThat(warnings.take()).startsWith("an attempt in restored was not withdrawn");
  }
}
