package tenure;

/**
 * The base class of the client's errors about keys, leases and the cluster. It does not cover
 * {@link ReceiptException}, {@link RetryLaterException}, or a closed client's {@code
 * IllegalStateException}.
 *
 * <p>If {@link #canCommit()} is false, the failed command has changed nothing in the cluster,
 * although your action may have run, and a {@link Lease} may retry its completion or release in the
 * background. If {@code canCommit()} is true, the outcome is unknown, and it is safe to repeat the
 * command with the same attempt ID or fencing token. A {@link NotRecordedException} always means
 * that the action ran, and the client may still store its result.
 */
public abstract sealed class TenureException extends RuntimeException
    permits AlreadyCompleteException,
        CallInterruptedException,
        FingerprintMismatchException,
        InProgressException,
        InvalidArgumentException,
        LeaseLostException,
        LockWaitExceededException,
        NoResultException,
        NotRecordedException,
        OutcomeUnknownException,
        PayloadTooLargeException,
        PermissionDeniedException,
        RefusedException,
        StaleSnapshotException,
        TooLateException,
        UnauthenticatedException,
        UnavailableException {
  private static final long serialVersionUID = 1;

  private final String code;

  TenureException(String code, String message, Throwable cause) {
    super(message, cause);
    this.code = code;
  }

  /**
   * Returns the machine-readable error code, such as {@code lease_lost}. The code is one of the
   * cluster's HTTP API, or one of this client, such as {@code interrupted}.
   */
  public final String code() {
    return code;
  }

  /**
   * Returns true if the failed command may nevertheless have taken effect in the cluster, or may
   * still do so. Returns false if it has changed nothing. In either case, a {@link Lease} may retry
   * its completion or release in the background.
   */
  public boolean canCommit() {
    return false;
  }
}
