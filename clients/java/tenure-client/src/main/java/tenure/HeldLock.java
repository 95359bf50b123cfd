package tenure;

import java.util.concurrent.CompletionStage;

/** A lock while its block runs. Heartbeats keep it until the block ends. */
public final class HeldLock {
  private final Lease lease;

  HeldLock(Lease lease) {
    this.lease = lease;
  }

  Lease lease() {
    return lease;
  }

  /** A block that runs under a lock. Its caller gets its exceptions unchanged. */
  @FunctionalInterface
  public interface Block<X extends Throwable> {
    void run(HeldLock lock) throws X;
  }

  /** A block with a result. */
  @FunctionalInterface
  public interface Call<T, X extends Throwable> {
    T run(HeldLock lock) throws X;
  }

  public Name name() {
    return lease.name();
  }

  /** The fencing token. It is larger for each later holder of the same {@link #slot}. */
  public long token() {
    return lease.token();
  }

  /** The slot of a semaphore, from 0 to its limit minus 1. It is 0 for a mutex. */
  public int slot() {
    return lease.slot();
  }

  /** Whether an earlier holder may have left its work unfinished. */
  public boolean mayHaveRun() {
    return lease.mayHaveRun();
  }

  /** Whether the lock counts as lost. It does so before another caller can hold it. */
  public boolean isLost() {
    return lease.isLost();
  }

  /** Throws a {@link LeaseLostException} if the lock is lost, or its block has ended. */
  public void check() {
    lease.check();
  }

  /**
   * Returns a stage that completes when the lock counts as lost. An asynchronous block should then
   * stop.
   */
  public CompletionStage<LeaseLostException> lost() {
    return lease.lost();
  }

  /**
   * Prevents the lock's release, because work may continue after the block. The lock expires
   * instead.
   */
  public void keep() {
    lease.keep();
  }

  @Override
  public String toString() {
    return "HeldLock[scope=" + name().scope() + ", slot=" + slot() + ", token=" + token() + "]";
  }
}
