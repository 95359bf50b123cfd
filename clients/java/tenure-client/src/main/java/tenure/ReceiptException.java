package tenure;

/**
 * Thrown if a {@linkplain Receipts receipt}, the SQL row that commits with your writes, cannot be
 * written or used, for example because the table is missing, the result cannot be stored, the
 * existing row has no result, or the transaction is not known to have committed.
 */
public final class ReceiptException extends RuntimeException {
  private static final long serialVersionUID = 1;

  ReceiptException(String message, Throwable cause) {
    super(message, cause);
  }
}
