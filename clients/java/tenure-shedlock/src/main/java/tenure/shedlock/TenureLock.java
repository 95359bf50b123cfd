package tenure.shedlock;

import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import tenure.TenureException;

/**
 * A ShedLock lock that is held in Tenure, and has a fencing token. Extending the lock keeps its
 * token, and never shortens its current lease, which lasts at most a day. Extending does not revive
 * an expired lock. In an outage, unlocking is retried in the background.
 *
 * <p>If an extension fails on the thread that took the lock, {@code extend} throws. On any other
 * thread, as in ShedLock's keep-alive, it logs a warning, returns the lock, and retries in the
 * background until the job ends.
 */
public final class TenureLock extends AbstractSimpleLock {
  private final Holding holding;

  /**
   * ShedLock counts from before the request, and a slow grant would use up {@code lockAtLeastFor}.
   */
  private final long grantedAt = System.nanoTime();

  TenureLock(Holding holding, LockConfiguration configuration) {
    super(configuration);
    this.holding = holding;
  }

  /**
   * Returns the fencing token, a number that is larger for each later holder of this lock. Send it
   * with your writes, so that the receiver can reject those of an earlier holder.
   */
  public long token() {
    return holding.acquired.token();
  }

  @Override
  protected void doUnlock() {
    try {
      holding.unlock(
          () -> lockConfiguration.getLockAtLeastFor().minusNanos(System.nanoTime() - grantedAt));
    } catch (TenureException e) {
      throw new LockException(
          "cannot unlock " + holding.name.key() + ", so it will expire: " + e.getMessage(), e);
    }
  }

  @Override
  protected Optional<SimpleLock> doExtend(LockConfiguration next) {
    try {
      return holding.extend(next.getLockAtMostFor())
          ? Optional.of(new TenureLock(holding, next))
          : Optional.empty();
    } catch (TenureException e) {
      throw new LockException("cannot extend " + holding.name.key() + ": " + e.getMessage(), e);
    }
  }
}
