package tenure;

import java.util.Optional;
import java.util.regex.Pattern;

/**
 * Thrown if an argument, option or setting is invalid, such as an empty key or a lease of more than
 * a day. Retrying with the same value does not help.
 */
public final class InvalidArgumentException extends TenureException {
  private static final long serialVersionUID = 1;

  private static final Pattern BETWEEN_WORDS = Pattern.compile("[\\s:]+");

  private final String field;

  /**
   * Creates the exception. {@code field} names the invalid argument or setting, and may be null.
   * {@code detail} says what is wrong.
   */
  public InvalidArgumentException(String field, String detail) {
    super("invalid_argument", isNamed(field, detail) ? detail : field + ": " + detail, null);
    this.field = field;
  }

  /** Returns the name of the invalid argument or setting, such as {@code ttl}, if it is known. */
  public Optional<String> field() {
    return Optional.ofNullable(field);
  }

  private static boolean isNamed(String field, String detail) {
    return field == null || BETWEEN_WORDS.splitAsStream(detail).limit(1).anyMatch(field::equals);
  }
}
