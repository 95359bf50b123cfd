package tenure;

/**
 * Thrown if a {@linkplain Receipts receipt}, the SQL row that commits with your writes, cannot be
 * written or used, for example because the table is missing, the result cannot be stored, or the
 * existing row has no result. If the action catches this exception, or any other failure of the
 * receipt itself, storing the action's result throws this one. A failed commit throws the
 * database's own exception.
 */
public final class ReceiptException extends RuntimeException {
  private static final long serialVersionUID = 1;

  ReceiptException(String message, Throwable cause) {
    super(message, cause);
  }
}
