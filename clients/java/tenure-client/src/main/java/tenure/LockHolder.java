package tenure;

import java.util.Objects;

/** The current holder of a distributed lock, as {@link Tenure#holders} reports it. */
public final class LockHolder {
  private final long token;
  private final String holder;

  LockHolder(long token, String holder) {
    this.token = token;
    this.holder = holder;
  }

  /** Returns the lock holder's fencing token, a number that is larger for each later holder. */
  public long token() {
    return token;
  }

  /**
   * Returns the display name of the lock's holder: its {@link LockOptions#holder}, such as its
   * address, or else its client's holder name, by default {@code host:pid}. The name may be empty.
   */
  public String holder() {
    return holder;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof LockHolder that && token == that.token && holder.equals(that.holder);
  }

  @Override
  public int hashCode() {
    return Objects.hash(token, holder);
  }

  @Override
  public String toString() {
    return "LockHolder[token=" + token + ", holder=" + holder + "]";
  }
}
