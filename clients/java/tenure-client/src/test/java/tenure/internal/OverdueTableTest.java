package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;
import static tenure.internal.Time.MS;

import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tenure.internal.Overdue.Pending;
import tenure.internal.Overdue.Step;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Plays the table that all clients share, in place of {@link OverdueWatch}. */
class OverdueTableTest {
  private final Overdue rules = new Overdue();
  private final Map<String, Pending> pending = new LinkedHashMap<>();
  private final Set<String> left = new HashSet<>();

  /** The number of questions when each request began. */
  private final Map<String, Integer> questionsAt = new HashMap<>();

  private int questions;
  private int questionsAtExpect;
  private int drops;

  static Stream<Named<JsonNode>> cases() {
    return new JsonMapper()
        .readTree(Path.of("../../../crates/api/tests/overdue.json"))
        .get("cases")
        .valueStream()
        .filter(test -> !test.path("skip").has("java"))
        .map(test -> Named.of(test.get("name").stringValue(), test));
  }

  @ParameterizedTest
  @MethodSource("cases")
  void theRulesGiveTheVerdictsOfTheTable(JsonNode test) {
    rules.responded(node("c"), -Time.SECOND, header(test), -Time.SECOND);
    for (JsonNode step : test.get("steps")) {
      long now = step.get("at").longValue() * MS;
      advance(now);
      play(step, now);
    }
  }

  private static Address node(String name) {
    return Address.parse(name + ":1", false);
  }

  private static String header(JsonNode step) {
    return step.hasNonNull("leader") ? step.get("leader").stringValue() + ":1" : "";
  }

  private void advance(long to) {
    while (!pending.isEmpty()) {
      String id =
          pending.keySet().stream()
              .min(Comparator.comparingLong(each -> pending.get(each).lookAt))
              .orElseThrow();
      if (pending.get(id).lookAt > to) {
        return;
      }
      look(id, pending.get(id));
    }
  }

  private void look(String id, Pending due) {
    long now = due.lookAt;
    Step step = rules.look(due, now);
    if (step == Step.LEAVE) {
      drops += rules.drops(now) ? 1 : 0;
      pending.remove(id);
      left.add(id);
    } else if (step != Step.WAIT) {
      questions++;
    }
  }

  private void play(JsonNode step, long now) {
    String id = step.path("id").asString("");
    Address node = node(step.path("node").asString("none"));
    long sentAt = step.path("sent").asLong(0) * MS;
    questionsAt.putIfAbsent(id, questions);
    switch (step.get("do").stringValue()) {
      case "send" -> pending.put(id, rules.request(node, step.has("wait"), now));
      case "answer" -> {
        Pending request = pending.remove(id);
        rules.responded(request.address, request.sentAt, "", now);
        rules.answered(request, now);
      }
      case "hear" -> rules.responded(node, sentAt, header(step), now);
      case "connect" -> {
        rules.responded(node, sentAt, "", now);
        rules.connected(node, now - sentAt);
      }
      case "expect" -> expect(id, step);
      default -> throw new AssertionError("unknown step " + step);
    }
  }

  private void expect(String id, JsonNode step) {
    int asked = questions - Math.max(questionsAtExpect, questionsAt.get(id));
    questionsAtExpect = questions;
    JsonNode expected = step.path("except").has("java") ? step.get("except").get("java") : step;
    assertThat(left.contains(id) ? "leave" : asked > 0 ? "ask" : "wait")
        .as("%s", step)
        .isEqualTo(expected.get("verdict").stringValue());
    if (step.has("questions")) {
      JsonNode range = step.get("questions");
      assertThat(asked).as("%s", step).isBetween(range.get(0).intValue(), range.get(1).intValue());
    }
    if (step.has("drops")) {
      assertThat(drops).as("%s", step).isEqualTo(step.get("drops").intValue());
    }
  }
}
