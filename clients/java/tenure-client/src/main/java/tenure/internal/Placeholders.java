package tenure.internal;

import java.util.Set;
import tenure.InvalidArgumentException;

/** The texts that languages make of a missing value. Unrelated callers would share them. */
public final class Placeholders {
  public static final Set<String> PRINCIPALS =
      Set.of(
          "None",
          "AnonymousUser",
          "anonymousUser",
          "undefined",
          "null",
          "NaN",
          "[object Object]",
          "0",
          "<nil>",
          "00000000-0000-0000-0000-000000000000");

  public static final Set<String> KEYS = Set.of("undefined", "null", "None", "[object Object]");

  private Placeholders() {}

  public static void checkKey(String key) {
    if (KEYS.contains(key)) {
      throw new InvalidArgumentException(
          "key", "must not be " + key + ", which is a placeholder for a missing value");
    }
  }
}
