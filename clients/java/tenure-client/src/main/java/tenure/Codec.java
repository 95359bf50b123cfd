package tenure;

import java.lang.reflect.Type;
import tools.jackson.core.type.TypeReference;
import tools.jackson.databind.ObjectMapper;

/**
 * Serializes an action's result into the {@link Payload} that the cluster stores, and deserializes
 * it for duplicate calls. A decoded value must equal the original, and either method may throw if
 * that is impossible. A null payload completes the key without a result, and duplicates get null.
 */
public interface Codec<T> {
  /** Serializes an action's result for storage, or returns null to store no payload. */
  Payload encode(T value);

  /**
   * Deserializes a stored result for a duplicate call. By default, {@link #encodeChecked} also
   * calls this method on the first run, to check the result. This method is not called for a record
   * without a payload, whose result is null.
   */
  T decode(Payload payload);

  /**
   * Serializes a result, deserializes it again as a check, and throws if that round trip fails or
   * changes the value. The default implementation detects a change only in a type that compares by
   * value, and ignores a field that the codec omits. The client reports a failed check as a {@link
   * ResultWarning}, or throws if {@link Options#strictResults} is set.
   *
   * <p>After a warning, duplicates get the changed value if it serializes to the same payload
   * again, as when a codec rounds a timestamp. Otherwise they get {@link NoResultException}, and a
   * transaction with a SQL receipt throws instead of committing. If your codec changes values on
   * purpose, override this method to return {@code encode(value)}.
   */
  default Payload encodeChecked(T value) {
    Payload payload = encode(value);
    CodecCheck.check(this, value, payload);
    return payload;
  }

  /**
   * Returns what the first caller gets after {@code value} was serialized to {@code stored}, which
   * may be null or a placeholder. By default that is {@code value}. For a {@code Map} or {@code
   * List} of {@code Object}, a JSON codec returns the decoded copy, so that the first caller sees
   * the same types as a duplicate.
   */
  default T forFirstCaller(T value, Payload stored) {
    return value;
  }

  /**
   * Returns a codec that stores results of {@code type} as JSON, which clients in other languages
   * can read. An object is stored as its fields, and Jackson's annotations apply. The codec throws
   * for NaN, a stream, an object without fields that is not a record, or a stored field that {@code
   * type} lacks.
   *
   * <p>The class needs a constructor that Jackson can call, but no {@code equals}. The round-trip
   * check skips {@code @JsonIgnore} and {@code transient} fields. In a field of type {@code
   * Object}, a small {@code Long} is read back as an {@code Integer}, and a set as a list.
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

  /**
   * Returns a codec that stores results of {@code type} as JSON, written and read by your own
   * Jackson {@code mapper}.
   */
  static <T> Codec<T> json(Class<T> type, ObjectMapper mapper) {
    return new JsonCodec<>(type, mapper);
  }

  /** Returns a codec that stores a value of any type as JSON, with your own mapper. */
  static Codec<Object> json(Type type, ObjectMapper mapper) {
    return new JsonCodec<>(type, mapper);
  }

  /**
   * Returns a codec that does no serialization: the action returns a {@link Payload}, which is
   * stored and replayed unchanged.
   */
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
   * stored result. A {@linkplain Payload#isMark placeholder} for a result that was not stored still
   * gives {@link NoResultException}.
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
