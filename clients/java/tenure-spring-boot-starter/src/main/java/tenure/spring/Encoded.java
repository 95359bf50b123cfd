package tenure.spring;

import tenure.Codec;
import tenure.Payload;
import tenure.Replay;

/**
 * A result as it was when its method returned. The caller may change the object before the commit.
 *
 * @param payload null for no result, and a mark for one that cannot be encoded
 */
record Encoded(Payload payload) {
  static Encoded of(Codec<Object> codec, Object value) {
    try {
      return new Encoded(codec.encode(value));
    } catch (RuntimeException | StackOverflowError unencodable) {
      return new Encoded(Payload.mark(unencodable));
    }
  }

  boolean isKept() {
    return payload == null || !payload.isMark();
  }

  /** What a duplicate will get from the record. */
  Object replay(Codec<Object> codec) {
    return new Replay(0, payload, 0, 0, null).value(codec);
  }
}
