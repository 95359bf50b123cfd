package tenure.spring.autoconfigure;

import java.util.function.Consumer;
import tenure.InvalidArgumentException;

/** Passes settings on to a builder. */
final class Given {
  private Given() {}

  /** Applies the setting {@code tenure.NAME} if it is set, and names it in an error. */
  static <T> void apply(String name, T value, Consumer<T> to) {
    if (value == null || (value instanceof String text && text.isBlank())) {
      return;
    }
    try {
      to.accept(value);
    } catch (InvalidArgumentException e) {
      throw new InvalidArgumentException("tenure." + name, e.getMessage());
    }
  }
}
