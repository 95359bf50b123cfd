package tenure;

import java.util.Optional;

/**
 * What became of one of many items.
 *
 * @param value the result, or null
 */
public record ItemOutcome<T>(Status status, T value, Optional<Throwable> error) {
  /** The kinds of outcome. */
  public enum Status {
    /** The action returned the value. With an error, the record has a mark instead. */
    RAN,
    /** The action returned the value, and the record is not complete, or not yet. */
    NOT_RECORDED,
    /** The action ran before. With an error, its result cannot be had. */
    REPLAYED,
    /** Another holder has the record. */
    IN_PROGRESS,
    /** The action threw, or did not begin. */
    FAILED
  }

  /** Whether the record is complete, so that the action will not run again. */
  public boolean isDone() {
    return status == Status.RAN || status == Status.REPLAYED;
  }
}
