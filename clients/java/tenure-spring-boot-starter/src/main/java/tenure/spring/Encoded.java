package tenure.spring;

import java.util.concurrent.CompletableFuture;
import tenure.Codec;
import tenure.Lease;
import tenure.Payload;
import tenure.Replay;

/**
 * A result as it was when its method returned. The caller may change the object before the commit.
 *
 * @param payload null for no result, and a mark for one that cannot be encoded
 * @param failure why it cannot be encoded, or null
 */
record Encoded(Codec<Object> codec, Object value, Payload payload, Throwable failure) {
  static Encoded of(Lease lease, Codec<Object> codec, Object value) {
    try {
      return new Encoded(codec, value, lease.encode(codec, value), null);
    } catch (RuntimeException | Error unencodable) {
      return new Encoded(codec, value, Payload.mark(unencodable), unencodable);
    }
  }

  /** An entity gets its version, its timestamps and perhaps its ids only when it is flushed. */
  Encoded afterCommit(Lease lease) {
    return Entities.isAnyIn(value) ? of(lease, codec, value) : this;
  }

  /** Records the payload, with the exceptions that {@link Lease#record} has for the value. */
  void record(Lease lease) {
    lease.record(asCodec(), value);
  }

  CompletableFuture<Object> recordAsync(Lease lease) {
    return lease.recordAsync(asCodec(), value).thenApply(recorded -> forFirstCaller());
  }

  private Codec<Object> asCodec() {
    return new Codec<Object>() {
      @Override
      public Payload encode(Object same) {
        if (failure instanceof RuntimeException error) {
          throw error;
        }
        if (failure instanceof Error error) {
          throw error;
        }
        return payload;
      }

      @Override
      public Object decode(Payload same) {
        return value;
      }
    };
  }

  Object forFirstCaller() {
    return codec.forFirstCaller(value, payload);
  }

  /** A copy of an entity would miss what the commit still changes. */
  Object forFirstCallerBeforeCommit() {
    Object copy = forFirstCaller();
    return copy == value || Entities.isAnyIn(value) ? value : copy;
  }

  /** What a duplicate will get from the record. */
  Object replay() {
    return new Replay(0, payload, 0, 0, null).value(codec);
  }
}
