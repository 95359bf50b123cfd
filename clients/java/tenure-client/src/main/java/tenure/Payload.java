package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import tenure.internal.Text;

/**
 * A serialized result as the cluster stores it: bytes, an optional media type, and text attributes.
 * Payloads are immutable. Where a payload may be null, null means that there is no result.
 */
public final class Payload {
  /** The maximum size of a stored result's body, in bytes: 1 MiB. */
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

  /**
   * Creates a result to store, from a copy of {@code body}, its media type or null, and text
   * attributes that are stored with it.
   */
  public static Payload of(byte[] body, String type, Map<String, String> attributes) {
    return new Payload(body.clone(), type, attributes);
  }

  /**
   * Creates a result to store from {@code text}, encoded as UTF-8, with the media type {@code
   * text/plain; charset=utf-8}.
   */
  public static Payload ofText(String text) {
    byte[] body = Text.wellFormed("payload", text).getBytes(UTF_8);
    return new Payload(body, "text/plain; charset=utf-8", Map.of());
  }

  /**
   * Creates a placeholder to store instead of a result that is too large or cannot be serialized,
   * as {@code why} says. The key then counts as completed, and duplicates get {@link
   * NoResultException}. The placeholder contains no part of the result.
   */
  public static Payload mark(Throwable why) {
    boolean isLarge = why instanceof PayloadTooLargeException;
    String error = isLarge ? "too_large" : why.getClass().getSimpleName();
    String reason = isLarge ? why.getMessage() : NOT_SERIALIZED;
    return new Payload(new byte[0], NO_RESULT, Map.of("error", error, UNWRITTEN, reason));
  }

  /** Returns a copy of the stored result's bytes. */
  public byte[] body() {
    return body.clone();
  }

  /** Returns the length of the body in bytes, without the media type and attributes. */
  public int size() {
    return body.length;
  }

  /** Returns the body's media type, such as {@code application/json}, or null if it has none. */
  public String type() {
    return type;
  }

  /** Returns the text metadata that is stored with the body, as an unmodifiable map. */
  public Map<String, String> attributes() {
    return attributes;
  }

  /**
   * Returns whether this payload is only a placeholder: the action completed, but its real result
   * was not stored, for example because it was too large. The placeholders of the HTTP filter are
   * not recognized.
   */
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

  /** Returns the media type and size, but not the content, which may be personal data. */
  @Override
  public String toString() {
    return "Payload[type=" + type + ", size=" + body.length + "]";
  }
}
