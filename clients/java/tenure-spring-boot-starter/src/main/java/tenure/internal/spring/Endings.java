package tenure.internal.spring;

import java.util.Locale;
import tenure.Ending;
import tenure.InvalidArgumentException;

/** Parses {@code onError} in the starter's annotations. */
public final class Endings {
  private Endings() {}

  /** Returns null for an empty text, which stands for the default. */
  public static Ending parse(String text) {
    try {
      return text.isEmpty() ? null : Ending.valueOf(text.strip().toUpperCase(Locale.ROOT));
    } catch (IllegalArgumentException unknown) {
      throw new InvalidArgumentException("onError", "must be release, abandon or keep");
    }
  }
}
