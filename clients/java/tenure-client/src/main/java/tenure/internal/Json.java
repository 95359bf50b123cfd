package tenure.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.nio.ByteBuffer;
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

  /**
   * Longer base64 does not pass through Jackson, which would only copy it, slowly. An attribute,
   * which may also be named "body", is shorter.
   */
  private static final int LARGE = 32 * 1024;

  private static final String BODY = "\"body\":\"";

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
    String body = textOrEmpty(node.path("payload"), "body");
    if (body.length() <= LARGE) {
      return MAPPER.writeValueAsBytes(node);
    }
    ObjectNode rest = (ObjectNode) node.deepCopy();
    rest.withObjectProperty("payload").put("body", "");
    byte[] around = MAPPER.writeValueAsBytes(rest);
    // No string value can contain these quotes, and the attributes come later.
    int place = new String(around, ISO_8859_1).indexOf(BODY) + BODY.length();
    return ByteBuffer.allocate(around.length + body.length())
        .put(around, 0, place)
        .put(body.getBytes(ISO_8859_1))
        .put(around, place, around.length - place)
        .array();
  }

  /** An empty object if the bytes are not JSON. */
  static JsonNode read(byte[] bytes) {
    try {
      return bytes.length > LARGE ? readLarge(bytes) : MAPPER.readTree(bytes);
    } catch (JacksonException error) {
      return object();
    }
  }

  private static JsonNode readLarge(byte[] bytes) {
    String text = new String(bytes, ISO_8859_1);
    int start = text.indexOf(BODY) + BODY.length();
    int end = text.indexOf('"', start);
    // A gateway that rewrites JSON may escape the slashes.
    int escape = text.indexOf('\\', start);
    if (start >= BODY.length() && end - start > LARGE && (escape < 0 || escape > end)) {
      String rest = text.substring(0, start) + text.substring(end);
      JsonNode answer = MAPPER.readTree(rest.getBytes(ISO_8859_1));
      if (answer.path("payload") instanceof ObjectNode payload
          && payload.path("body").isString()
          && textOrEmpty(payload, "body").isEmpty()) {
        payload.put("body", text.substring(start, end));
        return answer;
      }
    }
    return MAPPER.readTree(bytes);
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
