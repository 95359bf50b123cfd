package tenure.spring;

import java.util.List;
import org.aopalliance.intercept.MethodInvocation;
import tenure.Lease;
import tenure.internal.Enclosing;

/** The lease of the {@link Idempotent} method that runs on this thread. */
public final class CurrentLease {
  private static final ThreadLocal<Lease> CURRENT = new ThreadLocal<>();

  private CurrentLease() {}

  /**
   * The lease of the innermost such method.
   *
   * @throws IllegalStateException if none runs on this thread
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
