package tenure.spring;

import java.util.List;
import org.aopalliance.intercept.MethodInvocation;
import tenure.Lease;
import tenure.internal.Enclosing;

/**
 * Gives an {@link Idempotent} method access to its own lease, through a thread-local, for example
 * to read {@code mayHaveRun()} or the fencing token.
 */
public final class CurrentLease {
  private static final ThreadLocal<Lease> CURRENT = new ThreadLocal<>();

  private CurrentLease() {}

  /**
   * Returns the lease of the {@link Idempotent} method that is running on this thread, or of the
   * innermost one if calls are nested.
   *
   * @throws IllegalStateException if no such method is running on this thread
   */
  public static Lease get() {
    Lease lease = CURRENT.get();
    if (lease == null) {
      throw new IllegalStateException(
          "no @Idempotent method runs on this thread; a call from within its own bean is not"
              + " intercepted");
    }
    return lease;
  }

  static Object proceed(MethodInvocation invocation, Lease lease) throws Throwable {
    Lease outer = CURRENT.get();
    CURRENT.set(lease);
    Enclosing enclosing = Enclosing.enter(List.of(lease));
    try {
      return invocation.proceed();
    } finally {
      enclosing.leave();
      if (outer == null) {
        CURRENT.remove();
      } else {
        CURRENT.set(outer);
      }
    }
  }
}
