package tenure;

import java.lang.reflect.Type;
import tools.jackson.core.type.TypeReference;
import tools.jackson.databind.ObjectMapper;

/**
 * Turns results into payloads and back. A decoded value must equal the encoded one.
 *
 * <p>Each method may throw if it cannot do that. Null stands for no payload.
 */
public interface Codec<T> {
  Payload encode(T value);

  /**
   * Reads a result from its payload. A record without a payload has the result null, and does not
   * reach this method.
   */
  T decode(Payload payload);

  /**
   * Encodes a result, reads it back, and throws if that fails or changes it. A field that is left
   * out is no change. The client turns a failed read-back into a {@link ResultWarning}, unless
   * {@link Options#strictResults} is set. Override this to return {@code encode(value)} if your
   * codec changes values on purpose.
   */
  default Payload encodeChecked(T value) {
    Payload payload = encode(value);
    CodecCheck.check(this, value, payload);
    return payload;
  }

  /**
   * JSON, in the form that the clients of all languages share. An object is stored as its fields.
   * What JSON would lose is refused: NaN, a stream, an object without fields, or a stored member
   * that the type lacks. Jackson's annotations apply.
   *
   * <p>A class needs a constructor that Jackson can call, but no {@code equals}. The read-back
   * check skips {@code @JsonIgnore} and {@code transient} fields. Under {@code Object}, a small
   * {@code Long} replays as an {@code Integer}, and a set as a list.
   */
  static <T> Codec<T> json(Class<T> type) {
    return new JsonCodec<>(type, JsonCodec.RESULTS);
  }

  /** Returns a codec that stores a value of a generic type, such as a list of records, as JSON. */
  static <T> Codec<T> json(TypeReference<T> type) {
    return new JsonCodec<>(type.getType(), JsonCodec.RESULTS);
  }

  /** Returns a codec that stores a value as JSON, for a type that was found by reflection. */
  static Codec<Object> json(Type type) {
    return new JsonCodec<>(type, JsonCodec.RESULTS);
  }

  /** JSON as your own mapper writes and reads it. */
  static <T> Codec<T> json(Class<T> type, ObjectMapper mapper) {
    return new JsonCodec<>(type, mapper);
  }

  /** Returns a codec that stores a value of any type as JSON, with your own mapper. */
  static Codec<Object> json(Type type, ObjectMapper mapper) {
    return new JsonCodec<>(type, mapper);
  }

  /** The result is the payload itself. */
  static Codec<Payload> raw() {
    return new Codec<>() {
      @Override
      public Payload encode(Payload value) {
        return value;
      }

      @Override
      public Payload decode(Payload payload) {
        return payload;
      }
    };
  }

  /**
   * Returns the codec for an action without a result. The codec stores no payload, and ignores a
   * stored payload.
   */
  static Codec<Void> none() {
    return new Codec<>() {
      @Override
      public Payload encode(Void value) {
        return null;
      }

      @Override
      public Void decode(Payload payload) {
        return null;
      }
    };
  }
}
