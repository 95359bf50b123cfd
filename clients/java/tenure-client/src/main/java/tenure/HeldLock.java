package tenure;

import java.util.concurrent.CompletionStage;

/**
 * The handle to a distributed lock that your block receives while it holds the lock. The client
 * renews the lock in the background until the block ends.
 */
public final class HeldLock {
  private final Lease lease;

  HeldLock(Lease lease) {
    this.lease = lease;
  }

  Lease lease() {
    return lease;
  }

  /**
   * Your code that runs while a distributed lock is held, and returns nothing. Its exceptions reach
   * the caller of {@code lock} unchanged, but an interrupt for a lost lock becomes {@link
   * LeaseLostException}.
   */
  @FunctionalInterface
  public interface Block<X extends Throwable> {
    void run(HeldLock lock) throws X;
  }

  /**
   * Your code that runs while a distributed lock is held, and returns a value to the caller. The
   * value is not stored in the cluster.
   */
  @FunctionalInterface
  public interface Call<T, X extends Throwable> {
    T run(HeldLock lock) throws X;
  }

  /** Returns the scope and key that identify this lock. */
  public Name name() {
    return lease.name();
  }

  /**
   * Returns the fencing token, a number that is larger for each later holder of this lock, or of
   * this slot of a semaphore. Send it with your writes, so that the receiver can reject those of an
   * earlier holder.
   */
  public long token() {
    return lease.token();
  }

  /**
   * Returns which of a semaphore's slots (permits) this holder has, from 0 to {@link
   * LockOptions#limit} minus 1. For a mutex, the slot is 0.
   */
  public int slot() {
    return lease.slot();
  }

  /**
   * Returns whether the previous holder did not release the lock, as after a crash, so its work may
   * be unfinished. By default, an ordinary exception from the block releases the lock. The value
   * can also be true after a retried acquire request. It is false once that holder's record has
   * expired, normally 24 hours after its last heartbeat.
   */
  public boolean mayHaveRun() {
    return lease.mayHaveRun();
  }

  /**
   * Returns whether this process must assume that it no longer holds the lock, for example because
   * renewals have failed. While the block runs, the value becomes true before another caller can
   * acquire the expired lock. Releasing the lock does not make the value true. No request is sent.
   */
  public boolean isLost() {
    return lease.isLost();
  }

  /** Throws a {@link LeaseLostException} if the lock is lost, released or abandoned. */
  public void check() {
    lease.check();
  }

  /**
   * Returns a stage that completes when this process must assume that it no longer holds the lock,
   * for example because renewals have failed. An asynchronous block should then stop its work.
   * After a normal release, the stage never completes.
   */
  public CompletionStage<LeaseLostException> lost() {
    return lease.lost();
  }

  /**
   * Prevents the release of the lock when the block ends. Renewals stop at the end of the block,
   * and the lock stays held until its lease expires or, under the manual takeover policy, until an
   * operator resolves it. Call this method if work that the block started may still be running.
   */
  public void keep() {
    lease.keep();
  }

  @Override
  public String toString() {
    return "HeldLock[scope=" + name().scope() + ", slot=" + slot() + ", token=" + token() + "]";
  }
}
