package tenure;

import java.util.List;

/**
 * The return value of {@code onceMany} and {@code onceTogether}: what happened to each item of the
 * batch.
 *
 * @param items one outcome per item, in the order of the input
 */
public record Outcomes<T>(List<ItemOutcome<T>> items) {
  /**
   * Returns the number of consecutive items, from the start of the batch, whose status is {@code
   * RAN} or {@code REPLAYED}. A queue consumer can acknowledge exactly these items, and must
   * receive the rest again. In each partition, commit the offset after the last of these items; do
   * not add the count to an offset.
   */
  public int committable() {
    return (int) items.stream().takeWhile(ItemOutcome::isDone).count();
  }
}
