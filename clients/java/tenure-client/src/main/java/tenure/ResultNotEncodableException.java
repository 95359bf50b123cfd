package tenure;

/**
 * Thrown if the action ran, but its result cannot be serialized, or, with {@link
 * Options#strictResults}, fails the round-trip check of {@link Codec#encodeChecked}. {@link
 * #value()} has the result. The key is still marked as completed, so the action does not run again,
 * and duplicates get {@link NoResultException}.
 */
public final class ResultNotEncodableException extends NotRecordedException {
  private static final long serialVersionUID = 1;

  ResultNotEncodableException(Object value, long token, Throwable cause) {
    super("it cannot be serialized and read back", value, token, cause);
  }
}
