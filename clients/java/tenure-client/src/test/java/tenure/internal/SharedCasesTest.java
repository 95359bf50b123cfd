package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import tenure.InvalidArgumentException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** The tables against which the clients of all languages are tested. */
class SharedCasesTest {
  private static final JsonNode INPUT = table("input.json");

  private static JsonNode table(String name) {
    return new JsonMapper().readTree(Path.of("../../../crates/api/tests", name));
  }

  private static String given(JsonNode row) {
    return row.get(0).stringValue();
  }

  private static Stream<JsonNode> rows(String kind) {
    assertThat(INPUT.get(kind)).isNotEmpty();
    return INPUT.get(kind).valueStream();
  }

  @Test
  void theDefaultsAreThoseOfAllClients() {
    JsonNode defaults = table("defaults.json");
    Map.of(
            "lease_ms",
            Defaults.LEASE,
            "wait_max_ms",
            Defaults.WAIT_MAX,
            "request_wait_max_ms",
            Defaults.REQUEST_WAIT_MAX,
            "timeout_ms",
            Defaults.TIMEOUT,
            "send_timeout_ms",
            Defaults.SEND_TIMEOUT,
            "dial_timeout_ms",
            Defaults.DIAL_TIMEOUT,
            "pause_min_ms",
            Defaults.PAUSE_MIN,
            "pause_max_ms",
            Defaults.PAUSE_MAX,
            "record_within_ms",
            Defaults.RECORD_WITHIN)
        .forEach(
            (name, ours) -> assertThat(ours).as(name).hasMillis(defaults.get(name).longValue()));
    assertThat(defaults.get("heartbeats").intValue()).isEqualTo(Defaults.HEARTBEATS);
    assertThat(defaults.get("margin_part").intValue()).isEqualTo(Defaults.MARGIN_PART);
  }

  @Test
  void listsHaveAnyUsualSeparator() {
    rows("lists")
        .forEach(row ->
            assertThat(Text.list(given(row)))
                .isEqualTo(row.get(1).valueStream().map(JsonNode::stringValue).toList()));
  }

  @Test
  void anAddressIsReadOrRefusedWithTheCause() {
    rows("addresses")
        .forEach(row ->
            assertThat(Address.parse(given(row), false))
                .hasToString(
                    (row.get(2).booleanValue() ? "https://" : "http://")
                        + row.get(1).stringValue()));
    rows("not_addresses")
        .forEach(row ->
            assertThatThrownBy(() -> Address.parse(given(row), false))
                .isInstanceOf(InvalidArgumentException.class)
                .hasMessageContaining(row.get(1).stringValue())
                .hasMessageNotContaining("secret"));
  }

  @Test
  void aFileIsReadAsEditorsSaveItOrRefusedWithTheLine() {
    rows("files")
        .forEach(row ->
            assertThat(Text.ofFile(HexFormat.of().parseHex(given(row))))
                .isEqualTo(row.get(1).stringValue()));
    rows("not_text")
        .forEach(row ->
            assertThatThrownBy(() -> Text.ofFile(HexFormat.of().parseHex(given(row))))
                .hasMessageStartingWith("line " + row.get(1) + " "));
    rows("pem")
        .forEach(row ->
            assertThat(Text.pem(given(row).getBytes(UTF_8))).isEqualTo(row.get(1).stringValue()));
  }
}
