package tenure.spring.web;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.springframework.mock.web.MockHttpServletRequest;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

final class HolderNameTest {
  @Test
  void theNamesAreThoseOfAllLanguages() {
    Path table = Path.of("../../../crates/idempotency/tests/holders.json");
    for (JsonNode one : JsonMapper.shared().readTree(table).required("cases")) {
      var request = new MockHttpServletRequest(one.get("method").asString(), "/orders/secret");
      one.get("headers").forEachEntry((name, value) -> request.addHeader(name, value.asString()));
      String process = one.get("holder").asString();
      assertThat(HolderName.of(process, one.get("template").asString(), request))
          .as(one.get("about").asString())
          .isEqualTo(one.get("name").asString());
    }
  }
}
