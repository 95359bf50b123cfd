package tenure.internal.sql;

import java.util.function.BooleanSupplier;

/** The transaction that a framework has open on this thread. */
public interface OpenTransaction {
  /** False for a read-only transaction. */
  boolean mayWrite();

  /** Whether a test framework has begun it around a test, so that it ends only with the test. */
  boolean isOfTest();

  /**
   * Runs {@code beforeCommit}, which may throw to cause a rollback, and {@code afterEnd}. The
   * result tells whether the calling thread is in this transaction, and not in another.
   */
  BooleanSupplier enlist(Runnable beforeCommit, Runnable afterEnd);

  /** Whether it may have written or locked a row, other than a receipt. This asks the database. */
  boolean mayHoldRowLocks();

  /** Call it when a lock has been granted. */
  Snapshot snapshot();

  /** What the transaction's reads could see when a lock was granted. */
  interface Snapshot {
    Snapshot FRESH = () -> () -> {};

    /** The result, run after the block, throws if the block may have written from stale reads. */
    Runnable watchBlock();
  }
}
