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

/** Why a lease ends without a result. {@link Lease#end(Cause)} chooses the {@link Ending}. */
public enum Cause {
  /** The action never began. */
  NOT_BEGUN,
  /** The action threw an error of its own, or nothing tells how it ended. */
  FAILED,
  /** The action was interrupted or timed out, and has stopped. */
  CUT_OFF,
  /** The action said that it may have had its effect, or it may still run. */
  UNSURE,
  /** The program is done with the record, and wants no result in it. */
  LEFT;

  /**
   * What an action's error says, with its causes and what it has suppressed.
   *
   * <p>An interrupt and a timeout of I/O are {@link #CUT_OFF}. A {@link TimeoutException} and a
   * {@link CancellationException} are {@link #UNSURE}, like an {@link UnsureException}: they end
   * the wait for a future, and not the work behind it.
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

  /** After its caller was cut off, an action's error may be of that, whatever its class. */
  static Cause of(Throwable error, boolean isCutOff) {
    Cause cause = of(error);
    return cause == FAILED && isCutOff ? CUT_OFF : cause;
  }
}
