package tenure.internal.spring;

import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Set;

/** The arguments of this thread's {@code @Idempotent} calls that were replayed or mismatched. */
public final class ObservedCalls implements AutoCloseable {
  private static final ThreadLocal<ObservedCalls> CURRENT = new ThreadLocal<>();

  private final Set<Object> replayed = Collections.newSetFromMap(new IdentityHashMap<>());
  private final Set<Object> mismatched = Collections.newSetFromMap(new IdentityHashMap<>());
  private Throwable mismatch;

  private ObservedCalls() {}

  /** Observes this thread until {@link #close}. */
  public static ObservedCalls start() {
    ObservedCalls calls = new ObservedCalls();
    CURRENT.set(calls);
    return calls;
  }

  public static void replayed(Object[] arguments) {
    ObservedCalls calls = CURRENT.get();
    if (calls != null) {
      Collections.addAll(calls.replayed, arguments);
    }
  }

  /** An exception that passes through nested calls has the arguments of all of them. */
  public static void mismatched(Object[] arguments, Throwable error) {
    ObservedCalls calls = CURRENT.get();
    if (calls != null) {
      if (calls.mismatch != error) {
        calls.mismatched.clear();
        calls.mismatch = error;
      }
      Collections.addAll(calls.mismatched, arguments);
    }
  }

  public boolean wasReplayed(Object argument) {
    return replayed.contains(argument);
  }

  public boolean hasCaused(Object argument, Throwable error) {
    return error == mismatch && mismatched.contains(argument);
  }

  @Override
  public void close() {
    CURRENT.remove();
  }
}
