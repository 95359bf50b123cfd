package tenure;

/**
 * Thrown if a {@linkplain Receipts receipt}, the SQL row that commits with your writes, cannot be
 * written or used, for example because the table is missing, the result cannot be stored, or the
 * existing row has no result. A failed commit throws the database's own exception instead. If the
 * action catches that exception, and the commit's outcome is unknown, storing the action's result
 * throws this one.
 */
public final class ReceiptException extends RuntimeException {
  private static final long serialVersionUID = 1;

  ReceiptException(String message, Throwable cause) {
    super(message, cause);
  }
}
