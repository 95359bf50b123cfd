package tenure;

import java.util.List;

/**
 * Your code that runs while its key's lease is held, as in {@code once}. The action receives the
 * lease, and returns a result of type {@code T}. Its exceptions, including the checked type {@code
 * X}, reach the caller unchanged, but after {@link Options#maxHold} has interrupted the action, an
 * exception that reports the interrupt, such as {@code InterruptedException}, becomes {@link
 * LeaseLostException}.
 */
@FunctionalInterface
public interface Action<T, X extends Throwable> {
  T run(Lease lease) throws X;

  /**
   * Your code that runs while its key's lease is held, as in {@code once}, and returns no result.
   */
  @FunctionalInterface
  interface Plain<X extends Throwable> {
    void run(Lease lease) throws X;
  }

  /**
   * Your code that {@code onceMany} runs for one item whose key has not completed, and is not held
   * by another caller. The action receives the item and its lease, and returns the result to store
   * for that item.
   */
  @FunctionalInterface
  interface ForItem<I, T> {
    T run(I item, Lease lease) throws Exception;
  }

  /**
   * Your code that {@code onceTogether} runs one time for all items whose leases it has acquired,
   * such as a bulk insert. The action receives the items and their leases, and returns one result
   * per item in the same order, or null to complete all the keys without results.
   */
  @FunctionalInterface
  interface ForAll<I, T> {
    T run(List<I> items, List<Lease> leases) throws Exception;
  }
}
