package tenure;

import java.util.List;

/** What runs under a lease. It may throw a checked exception, which its caller gets unchanged. */
@FunctionalInterface
public interface Action<T, X extends Throwable> {
  T run(Lease lease) throws X;

  /** An action without a result. */
  @FunctionalInterface
  interface Plain<X extends Throwable> {
    void run(Lease lease) throws X;
  }

  /** The action for one of many items. */
  @FunctionalInterface
  interface ForItem<I, T> {
    T run(I item, Lease lease) throws Exception;
  }

  /** One action for all new items. It returns a list with a result for each, or null for none. */
  @FunctionalInterface
  interface ForAll<I, T> {
    T run(List<I> items, List<Lease> leases) throws Exception;
  }
}
