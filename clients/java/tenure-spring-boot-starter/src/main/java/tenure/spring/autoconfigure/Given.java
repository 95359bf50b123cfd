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
      String builders = e.field().map(field -> field + ": ").orElse("");
      String detail = e.getMessage();
      throw new InvalidArgumentException(
          "tenure." + name, detail.substring(detail.startsWith(builders) ? builders.length() : 0));
    }
  }
}
