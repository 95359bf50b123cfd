package tenure;

import static java.util.Objects.requireNonNull;

import java.util.UUID;

/**
 * Identifies one idempotent operation or lock. Calls with equal names are duplicates of each other.
 * Neither part may be blank or contain control characters. Except for a lock, the key must not be
 * the text of a missing value, such as {@code "null"} or {@code "undefined"}.
 *
 * @param scope the namespace, such as {@code mail}: 1 to 128 characters, without {@code :}
 * @param key the idempotency key within the scope, such as an order ID: 1 to 255 characters
 */
public record Name(String scope, String key) {
  /** Creates a name. Neither part may be null. Lengths are checked when the name is used. */
  public Name {
    requireNonNull(scope, "scope");
    requireNonNull(key, "key");
  }

  /**
   * Returns the name for the idempotency key or lock {@code key} in the namespace {@code scope}.
   */
  public static Name of(String scope, String key) {
    return new Name(scope, key);
  }

  /**
   * Returns the name for a numeric idempotency key in the namespace {@code scope}. The number is
   * converted to decimal text, so {@code 7} and {@code "7"} are the same key.
   */
  public static Name of(String scope, long key) {
    return new Name(scope, Long.toString(key));
  }

  /**
   * Returns the name for a UUID idempotency key in the namespace {@code scope}. The UUID is
   * converted to its standard lower-case text.
   */
  public static Name of(String scope, UUID key) {
    return new Name(scope, requireNonNull(key, "key").toString());
  }
}
