package tenure;

/**
 * The base class of the errors of calls.
 *
 * <p>Check {@link #canCommit()} first. If it is false, the command changed no record. If it is
 * true, send the command again with the same attempt or token. A {@link NotRecordedException} means
 * that the action ran, even if {@code canCommit()} is false, and the client may still record its
 * result.
 */
public abstract sealed class TenureException extends RuntimeException
    permits AlreadyCompleteException,
        CallInterruptedException,
        FingerprintMismatchException,
        InProgressException,
        InvalidArgumentException,
        LeaseLostException,
        NoResultException,
        NotRecordedException,
        OutcomeUnknownException,
        PayloadTooLargeException,
        PermissionDeniedException,
        RefusedException,
        TooLateException,
        UnauthenticatedException,
        UnavailableException {
  private static final long serialVersionUID = 1;

  private final String code;

  TenureException(String code, String message, Throwable cause) {
    super(message, cause);
    this.code = code;
  }

  /** The code of the HTTP API, such as {@code lease_lost}, or a like one of this client. */
  public final String code() {
    return code;
  }

  /** Whether the write may have committed, or may still commit. */
  public boolean canCommit() {
    return false;
  }
}
