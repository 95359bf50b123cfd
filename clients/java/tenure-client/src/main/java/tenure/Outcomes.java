package tenure;

import java.util.List;

/**
 * The result of {@code onceMany}.
 *
 * @param items an outcome for each item, in order
 */
public record Outcomes<T>(List<ItemOutcome<T>> items) {
  /**
   * How many items from the start are done. A consumer commits its offset for these, and no more.
   */
  public int committable() {
    return (int) items.stream().takeWhile(ItemOutcome::isDone).count();
  }
}
