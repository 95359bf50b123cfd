package tenure;

import java.util.Arrays;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.stream.BaseStream;

/** What every wrapper does with a result. */
final class Results {
  /** Reactive Streams, which is no dependency of this client. */
  private static final ClassValue<Boolean> IS_PUBLISHER =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return type == Flow.Publisher.class
              || type.getName().equals("org.reactivestreams.Publisher")
              || (type.getSuperclass() != null && get(type.getSuperclass()))
              || Arrays.stream(type.getInterfaces()).anyMatch(this::get);
        }
      };

  private Results() {}

  /** Whether an action has only described its work, which begins with a subscription. */
  static boolean isUnstarted(Object value) {
    return value != null && IS_PUBLISHER.get(value.getClass());
  }

  static InvalidArgumentException unstarted() {
    return new InvalidArgumentException(
        "action",
        "it returned a publisher, which does not run before it is subscribed to: return a future of"
            + " its result to async().once");
  }

  /** How the lease ends if a value stands for work that is not over. Null if it is a result. */
  static Cause unfinished(Codec<?> codec, Object value) {
    // A program's own codec may wait for such a value, or collect it.
    if (!(codec instanceof JsonCodec)) {
      return null;
    }
    if (value instanceof Future || value instanceof CompletionStage) {
      return Cause.UNSURE;
    }
    return value instanceof BaseStream || isUnstarted(value) ? Cause.CUT_OFF : null;
  }

  static InvalidArgumentException notAResult() {
    return new InvalidArgumentException(
        "action",
        "its result is a future, a stream or a publisher, whose work may not be over: wait for it"
            + " or collect it, or return a future of the result to async().once");
  }

  static <T> T decode(Codec<T> codec, Payload payload) {
    if (payload == null) {
      return null;
    }
    if (payload.isMark()) {
      throw new NoResultException(
          "its result was not kept: " + payload.whyNotKept(), payload, true, null);
    }
    try {
      return codec.decode(payload);
    } catch (RuntimeException error) {
      throw new NoResultException(
          "the codec cannot decode the stored payload", payload, false, error);
    }
  }
}
