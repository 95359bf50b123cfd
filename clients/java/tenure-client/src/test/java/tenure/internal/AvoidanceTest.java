package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;
import static tenure.internal.Time.MS;

import java.nio.file.Path;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Plays the avoidances of the table that all clients share. */
class AvoidanceTest {
  static Stream<JsonNode> cases() {
    Path table = Path.of("../../../crates/api/tests/home.json");
    return new JsonMapper().readTree(table).get("avoidances").valueStream();
  }

  @ParameterizedTest
  @MethodSource("cases")
  void eachLastsAsLongAsTheTableSays(JsonNode test) {
    Avoidance avoidance = new Avoidance();
    long cost = test.get("cost_ms").longValue() * MS;
    long now = 0;
    for (JsonNode restMs : test.get("rests_ms")) {
      avoidance.found(now);
      now += test.get("works_ms").longValue() * MS + cost;
      long leftAt = now;
      avoidance.leave(cost, now);
      while (!avoidance.beginSearch(now)) {
        now += 500 * MS;
      }
      assertThat((now - leftAt) / MS).isEqualTo(restMs.longValue());
    }
  }
}
