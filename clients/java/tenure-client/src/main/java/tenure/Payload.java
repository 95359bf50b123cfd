package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import tenure.internal.Text;

/** A stored result: a body, a media type and text attributes. Null stands for no payload. */
public final class Payload {
  /** The most bytes of a body. */
  public static final int MAX_BYTES = 1024 * 1024;

  private static final String NO_RESULT = "application/vnd.tenure.no-result";

  /** The attribute of a mark that says why. Alone, it makes a mark too. */
  private static final String UNWRITTEN = "tenure-unwritten";

  private static final String NOT_SERIALIZED = "it could not be serialized";

  private final byte[] body;
  private final String type;
  private final Map<String, String> attributes;

  private Payload(byte[] body, String type, Map<String, String> attributes) {
    this.body = body;
    this.type = type;
    this.attributes = Map.copyOf(attributes);
  }

  /** A payload with a copy of {@code body}. {@code type} may be null. */
  public static Payload of(byte[] body, String type, Map<String, String> attributes) {
    return new Payload(body.clone(), type, attributes);
  }

  /** A payload of text, in UTF-8. */
  public static Payload ofText(String text) {
    byte[] body = Text.wellFormed("payload", text).getBytes(UTF_8);
    return new Payload(body, "text/plain; charset=utf-8", Map.of());
  }

  /**
   * Returns a payload that says that the action ran, and why its result was not kept. The payload
   * has no part of the result.
   */
  public static Payload mark(Throwable why) {
    boolean isLarge = why instanceof PayloadTooLargeException;
    String error = isLarge ? "too_large" : why.getClass().getSimpleName();
    String reason = isLarge ? why.getMessage() : NOT_SERIALIZED;
    return new Payload(new byte[0], NO_RESULT, Map.of("error", error, UNWRITTEN, reason));
  }

  /** A copy of the body. */
  public byte[] body() {
    return body.clone();
  }

  /** The bytes of the body. */
  public int size() {
    return body.length;
  }

  /** The media type, or null. */
  public String type() {
    return type;
  }

  public Map<String, String> attributes() {
    return attributes;
  }

  /** Whether this says that the result was not kept. */
  public boolean isMark() {
    return NO_RESULT.equals(type) || attributes.containsKey(UNWRITTEN);
  }

  String whyNotKept() {
    return attributes.getOrDefault(UNWRITTEN, NOT_SERIALIZED);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Payload that
        && Arrays.equals(body, that.body)
        && Objects.equals(type, that.type)
        && attributes.equals(that.attributes);
  }

  @Override
  public int hashCode() {
    return Objects.hash(Arrays.hashCode(body), type, attributes);
  }

  /** Shows no content, which may be personal. */
  @Override
  public String toString() {
    return "Payload[type=" + type + ", size=" + body.length + "]";
  }
}
