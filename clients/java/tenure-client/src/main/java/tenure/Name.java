package tenure;

import static java.util.Objects.requireNonNull;

import java.util.UUID;

/** The name of a record. A key that is a number or a UUID stands for its text. */
public record Name(String scope, String key) {
  public Name {
    requireNonNull(scope, "scope");
    requireNonNull(key, "key");
  }

  public static Name of(String scope, String key) {
    return new Name(scope, key);
  }

  public static Name of(String scope, long key) {
    return new Name(scope, Long.toString(key));
  }

  public static Name of(String scope, UUID key) {
    return new Name(scope, requireNonNull(key, "key").toString());
  }
}
