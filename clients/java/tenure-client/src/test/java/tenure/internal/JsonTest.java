package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Base64;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ObjectNode;

class JsonTest {
  private static final List<String> TRAPS =
      List.of("body", "a\"body", "\"body\":\"", "\\", "é東", "");

  private final Random random = new Random(1);

  private String trap() {
    return TRAPS.get(random.nextInt(TRAPS.size()));
  }

  @Test
  void aLargePayloadIsWrittenAndReadAsJacksonDoes() {
    JsonMapper jackson = new JsonMapper();
    for (int round = 0; round < 200; round++) {
      byte[] body = new byte[24 * 1024 + random.nextInt(-3, 9)];
      random.nextBytes(body);
      ObjectNode command = Json.object().put("key", trap());
      ObjectNode payload = command.putObject("payload").put("type", trap());
      payload.put("body", Base64.getEncoder().encodeToString(body));
      payload.putObject("attributes").put(trap(), trap());
      assertArrayEquals(jackson.writeValueAsBytes(command), Json.write(command));

      if (random.nextBoolean()) {
        payload.set("body", payload.remove("body"));
      }
      String text = jackson.writeValueAsString(command);
      text = random.nextInt(4) == 0 ? text.replace("/", "\\/") : text;
      assertEquals(command, Json.read(text.getBytes(UTF_8)));
      assertEquals(Json.object(), Json.read(text.substring(0, text.length() - 1).getBytes(UTF_8)));
    }
  }
}
