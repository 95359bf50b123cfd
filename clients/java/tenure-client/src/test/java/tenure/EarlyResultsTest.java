package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Map;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class EarlyResultsTest {
  @ParameterizedTest
  @CsvSource({"1, 1000", "1048576, 16"})
  void pendingResultsAreBounded(int size, int limit) {
    EarlyResults early = new EarlyResults(null, () -> 0);
    Payload payload = Payload.of(new byte[size], null, Map.of());
    EarlyResults.Origin origin = EarlyResults.Origin.here();
    for (int key = 0; key <= limit; key++) {
      assertThat(early.admit(Name.of("s", key), payload, origin)).isEqualTo(key < limit);
    }
    early.remove(Name.of("s", 3));
    assertThat(early.admit(Name.of("s", limit), payload, origin)).isTrue();
  }
}
