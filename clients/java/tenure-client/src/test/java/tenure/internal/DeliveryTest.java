package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;

/** Whether an unknown outcome at the home node is retried there. */
class DeliveryTest {
  private static boolean retries(String before, String named, long waitedMs) {
    return Delivery.hasGivenLeaderUp(before, named, waitedMs * Time.MS);
  }

  @Test
  void aNodeThatNamesALeaderGetsTheRetryOnlyIfItIsAnother() {
    assertThat(retries("old:1", "new:1", 3000)).isTrue();
    assertThat(retries("old:1", "old:1", 0)).isFalse();
  }

  @Test
  void aNodeThatNamesNoLeaderGetsTheRetryOnlyBeforeItsOwnTimeout() {
    assertThat(retries("old:1", "", 2899)).isTrue();
    assertThat(retries("", "", 2899)).isTrue();
    assertThat(retries("old:1", "", 2900)).isFalse();
  }
}
