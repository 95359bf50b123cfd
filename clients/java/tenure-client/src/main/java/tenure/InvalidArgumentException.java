package tenure;

import java.util.Optional;
import java.util.regex.Pattern;

/** A value is not valid in a request, or as a setting. */
public final class InvalidArgumentException extends TenureException {
  private static final long serialVersionUID = 1;

  private static final Pattern BETWEEN_WORDS = Pattern.compile("[\\s:]+");

  private final String field;

  /** {@code field} may be null. */
  public InvalidArgumentException(String field, String detail) {
    super("invalid_argument", isNamed(field, detail) ? detail : field + ": " + detail, null);
    this.field = field;
  }

  /** The name of the value, if it has one. */
  public Optional<String> field() {
    return Optional.ofNullable(field);
  }

  private static boolean isNamed(String field, String detail) {
    return field == null || BETWEEN_WORDS.splitAsStream(detail).limit(1).anyMatch(field::equals);
  }
}
