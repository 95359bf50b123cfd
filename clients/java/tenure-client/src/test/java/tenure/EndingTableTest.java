package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import tenure.LeaseState.End;
import tenure.LeaseState.Step;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ObjectNode;

/** The rule for ending a lease, against which the clients of all languages are tested. */
class EndingTableTest {
  private static final JsonMapper JSON = new JsonMapper();
  private static final JsonNode TABLE =
      JSON.readTree(Path.of("../../../crates/api/tests/endings.json"));
  private static final long NEVER_MS = (1L << 53) - 1;

  @Test
  void aLeaseEndsAsTheSharedTableSays() {
    for (JsonNode given : combinations()) {
      JsonNode row = find("rows", given).orElseThrow();
      JsonNode expected = row.path("except").optional("java").orElse(row.get("ending"));
      assertThat(stateOf(given).next(endOf(given)).ending())
          .as("%s: %s", given, row.get("why"))
          .isEqualTo(constant(Ending.class, expected));
    }
  }

  private static List<ObjectNode> combinations() {
    Stream<ObjectNode> all = Stream.of(JSON.createObjectNode());
    for (Map.Entry<String, JsonNode> input : TABLE.get("inputs").properties()) {
      String name = input.getKey();
      JsonNode values = input.getValue();
      all = all.flatMap(given -> values.valueStream().map(it -> given.deepCopy().set(name, it)));
    }
    return all.filter(given -> find("impossible", given).isEmpty()).toList();
  }

  private static Optional<JsonNode> find(String list, JsonNode given) {
    return TABLE.get(list).valueStream().filter(row -> matches(row.get("when"), given)).findAny();
  }

  private static boolean matches(JsonNode when, JsonNode given) {
    return when.propertyNames().stream()
        .allMatch(input -> when.get(input).valueStream().anyMatch(given.get(input)::equals));
  }

  private static LeaseState stateOf(JsonNode given) {
    boolean isKept = given.get("kept").booleanValue();
    LeaseState state = isKept ? LeaseState.GRANTED.next(Step.KEEP) : LeaseState.GRANTED;
    return switch (given.get("lease").stringValue()) {
      case "held" -> state;
      case "past_max_hold" -> state.next(Step.MAX_HOLD);
      case "lost" -> state.next(Step.EXPIRE);
      default -> throw new AssertionError("unknown lease in " + given);
    };
  }

  private static End endOf(JsonNode given) {
    Options options =
        given.get("lock").booleanValue() ? LockOptions.defaults().ofAcquire() : Options.defaults();
    if (!given.get("on_error").stringValue().equals("unset")) {
      options = options.onError(constant(Ending.class, given.get("on_error")));
    }
    Cause cause = constant(Cause.class, given.get("cause"));
    return new End(
        cause,
        grantOf(given),
        options,
        given.get("receipt").booleanValue(),
        given.get("asked").booleanValue(),
        true);
  }

  private static Acquired grantOf(JsonNode given) {
    String grant = given.get("grant").stringValue();
    long ttlUntilMs = given.get("manual").booleanValue() ? NEVER_MS : 1;
    Optional<TookOver> tookOver =
        grant.equals("took_over") ? Optional.of(new TookOver(6, "worker", 0)) : Optional.empty();
    return new Acquired(7, 1, ttlUntilMs, grant.equals("resumed"), tookOver, "attempt", null);
  }

  private static <E extends Enum<E>> E constant(Class<E> type, JsonNode name) {
    return Enum.valueOf(type, name.stringValue().toUpperCase(Locale.ROOT));
  }
}
