package tenure;

import java.io.InterruptedIOException;
import java.net.http.HttpTimeoutException;
import java.nio.channels.ClosedByInterruptException;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.TimeoutException;

/**
 * The reason why an action stopped without storing a result. From this reason, {@link
 * Lease#end(Cause)} decides whether to delete the record, expire the lease now, or let the lease
 * run out. A lease that has expired, or on which {@link Lease#keep} was called, runs out whatever
 * the reason.
 */
public enum Cause {
  /**
   * The action never started, so it had no side effect. The record is deleted. If an earlier
   * attempt may have run the action, or a {@code transaction} call on the lease has found a SQL
   * receipt or may have committed one, the lease is instead expired at once, and its record stays.
   */
  NOT_BEGUN,
  /**
   * The action threw an ordinary exception, or its lease was closed without a result. By default
   * the record is deleted, so that the next caller runs the action again. If an earlier attempt may
   * have run, or under the manual takeover policy, the lease is abandoned instead: it expires at
   * once, and its record stays. {@link Options#onError} changes these defaults. The lease is always
   * abandoned instead of released if a {@code transaction} call on it has found a SQL receipt or
   * may have committed one.
   */
  FAILED,
  /**
   * The action was interrupted or timed out, and has stopped, perhaps halfway. The lease is expired
   * at once, and the next holder sees {@code mayHaveRun()} as true. With automatic takeover, a lock
   * is released instead. After {@link Lease#keep}, a lease or lock is left to expire.
   */
  CUT_OFF,
  /**
   * The action may have had its side effect, or may still be running. The lease is left to expire,
   * and the next holder within the TTL sees {@code mayHaveRun()} as true.
   */
  UNSURE,
  /**
   * The caller finished normally without storing a result, as at the end of a lock's block. The
   * record is deleted, so the key can be used again. After {@link Lease#keep}, a lost lease or a
   * SQL receipt, the record stays instead.
   */
  LEFT;

  /**
   * Classifies an action's exception, including its causes and suppressed exceptions. An {@link
   * UnsureException}, or a future's {@link TimeoutException} or {@link CancellationException},
   * gives {@link #UNSURE}, because the work may still be running. An interrupt or another class
   * named {@code *TimeoutException} gives {@link #CUT_OFF}, and anything else {@link #FAILED}.
   */
  public static Cause of(Throwable error) {
    Cause cause = FAILED;
    Set<Throwable> seen = Collections.newSetFromMap(new IdentityHashMap<>());
    Deque<Throwable> left = new ArrayDeque<>(List.of(error));
    for (Throwable one = left.poll(); one != null; one = left.poll()) {
      if (!seen.add(one)) {
        continue;
      }
      if (one instanceof UnsureException
          || one instanceof TimeoutException
          || one instanceof CancellationException) {
        return UNSURE;
      }
      if (one instanceof InterruptedException
          || one instanceof InterruptedIOException
          || one instanceof ClosedByInterruptException
          // Those of JDBC, NIO, Netty and Kafka have only their names in common.
          || one.getClass().getSimpleName().endsWith("TimeoutException")
          || one instanceof HttpTimeoutException
          || one instanceof CallInterruptedException) {
        cause = CUT_OFF;
      }
      Collections.addAll(left, one.getSuppressed());
      if (one.getCause() != null) {
        left.add(one.getCause());
      }
    }
    return cause;
  }

  /**
   * Classifies an action's exception. With {@code isCutOff}, its caller was interrupted or
   * cancelled, so an ordinary exception counts as {@link #CUT_OFF} instead of {@link #FAILED}.
   */
  static Cause of(Throwable error, boolean isCutOff) {
    Cause cause = of(error);
    return cause == FAILED && isCutOff ? CUT_OFF : cause;
  }
}
