package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

final class IdempotencyKeysTest {
  @Test
  void theKeysAreThoseOfAllLanguages() {
    Path table = Path.of("../../../crates/api/tests/provider_keys.json");
    for (JsonNode one : JsonMapper.shared().readTree(table).required("cases")) {
      Name name = Name.of(one.get("scope").asString(), one.get("key").asString());
      assertThat(IdempotencyKeys.derive(name, one.get("step").asString()))
          .isEqualTo(one.get("idempotency_key").asString());
    }
  }
}
