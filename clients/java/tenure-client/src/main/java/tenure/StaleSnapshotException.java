package tenure;

/**
 * Thrown on MySQL and MariaDB if a lock's block reads and writes in a repeatable-read transaction
 * whose snapshot is older than the lock. The block may have missed the previous holder's writes, so
 * the transaction cannot commit.
 */
public final class StaleSnapshotException extends TenureException {
  private static final long serialVersionUID = 1;

  /** Creates the exception. */
  public StaleSnapshotException() {
    super(
        "stale_snapshot",
        "a lock's block has read and written under a repeatable-read snapshot that may be older"
            + " than the lock, so it could overwrite the previous holder's writes. Use read"
            + " committed, take the lock before the transaction's first statement, or replace the"
            + " lock with SELECT ... FOR UPDATE",
        null);
  }
}
