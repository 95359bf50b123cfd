package tenure.internal;

import java.util.Map;
import java.util.Optional;
import java.util.function.BiFunction;
import java.util.function.Predicate;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.JsonNodeFactory;
import tools.jackson.databind.node.ObjectNode;

/** The JSON of requests and answers. An answer may be a proxy's, so each field is checked. */
public final class Json {
  private static final JsonMapper MAPPER = new JsonMapper();

  private Json() {}

  /** An answer is not one to the request that was sent. */
  public static final class OddAnswer extends RuntimeException {
    private static final long serialVersionUID = 1;

    public OddAnswer(String field) {
      super("its " + field + " is missing or malformed");
    }
  }

  public static ObjectNode object() {
    return JsonNodeFactory.instance.objectNode();
  }

  static byte[] write(JsonNode node) {
    return MAPPER.writeValueAsBytes(node);
  }

  /** An empty object if the bytes are not JSON. */
  static JsonNode read(byte[] bytes) {
    try {
      return MAPPER.readTree(bytes);
    } catch (JacksonException error) {
      return object();
    }
  }

  /** About the bytes of a request's body. */
  static long weigh(JsonNode node) {
    long weight = node.isString() ? node.stringValue().length() : 0;
    for (Map.Entry<String, JsonNode> member : node.properties()) {
      weight += member.getKey().length();
    }
    for (JsonNode part : node) {
      weight += weigh(part) + 8;
    }
    return weight;
  }

  /** Empty if the field is no text. */
  public static String textOrEmpty(JsonNode body, String field) {
    JsonNode value = body.path(field);
    return value.isString() ? value.stringValue() : "";
  }

  public static String text(JsonNode body, String field) {
    return checked(body, field, JsonNode::isString).stringValue();
  }

  public static long whole(JsonNode body, String field) {
    return checked(
            body, field, value -> (value.isInt() || value.isLong()) && value.longValue() >= 0)
        .longValue();
  }

  public static boolean flag(JsonNode body, String field) {
    return checked(body, field, JsonNode::isBoolean).booleanValue();
  }

  /** A field that may be null, but not missing. */
  public static <T> Optional<T> optional(
      JsonNode body, String field, BiFunction<JsonNode, String, T> read) {
    return body.path(field).isNull() ? Optional.empty() : Optional.of(read.apply(body, field));
  }

  public static JsonNode checked(JsonNode body, String field, Predicate<JsonNode> isRight) {
    JsonNode value = body.path(field);
    if (!isRight.test(value)) {
      throw new OddAnswer(field);
    }
    return value;
  }
}
