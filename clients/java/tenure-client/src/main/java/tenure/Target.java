package tenure;

import static java.util.Objects.requireNonNull;

import java.util.List;
import tenure.internal.Call;
import tenure.internal.Json;
import tenure.internal.Text;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/** The record of a command, or its several records. */
record Target(List<Name> names, boolean isSeveral) {
  static Target one(Name name) {
    return new Target(List.of(requireNonNull(name, "name")), false);
  }

  static Target all(List<Name> names) {
    return new Target(List.copyOf(names), true);
  }

  String path(String command) {
    return "/v1/" + command + (isSeveral ? "_all" : "");
  }

  Call.Kind kind(Call.Kind ofOne) {
    return isSeveral ? Call.Kind.ALONE : ofOne;
  }

  /** The beginning of a request's body. */
  ObjectNode body() {
    ObjectNode body = Json.object();
    ArrayNode several = isSeveral ? body.putArray("names") : null;
    for (Name name : names) {
      (isSeveral ? several.addObject() : body)
          .put("scope", Text.wellFormed("scope", name.scope()))
          .put("key", Text.wellFormed("key", name.key()));
    }
    return body;
  }
}
