package tenure;

import java.time.Duration;

/**
 * Thrown if a lock without a {@linkplain LockOptions#timeout timeout} is still not granted after
 * one lease, inside a Spring transaction that holds row locks or another lock. The lock's holder
 * may be waiting for those, and the database cannot see that deadlock. Roll the transaction back,
 * and retry it. The block has not run.
 */
public final class LockWaitExceededException extends TenureException {
  private static final long serialVersionUID = 1;

  LockWaitExceededException(Name name, Duration waited) {
    super(
        "lock_wait_exceeded",
        name.scope()
            + ": no lock after "
            + waited.toMillis()
            + " ms, in a transaction that holds other locks, which may be a deadlock. Roll back"
            + " and retry, take the lock before the transaction writes, or set LockOptions.timeout",
        null);
  }
}
