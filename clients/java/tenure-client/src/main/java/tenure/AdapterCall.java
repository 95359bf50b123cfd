package tenure;

import static java.util.Objects.requireNonNull;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import tenure.internal.sql.Session;

/** One transaction of an adapter. The adapter may wrap or swallow the error of its work. */
final class AdapterCall<Tx, R> {
  private final ReceiptAdapter<Tx> adapter;
  private boolean hasBegun;
  private boolean hasReturned;
  private R result;
  private Throwable failure;
  private final List<Throwable> errors = new ArrayList<>();

  interface Work<Tx, R> {
    R run(Session<Tx> session) throws Throwable;
  }

  /** Takes a checked exception through the adapter. */
  static final class Carrier extends RuntimeException {
    private static final long serialVersionUID = 1;

    Carrier(Throwable cause) {
      super(cause);
    }
  }

  AdapterCall(ReceiptAdapter<Tx> adapter) {
    this.adapter = requireNonNull(adapter, "database");
  }

  /** Whether the work has returned, so that an error of {@link #run} is that of the commit. */
  boolean hasReturned() {
    return hasReturned;
  }

  /** The database's errors in the work, and in the commit or rollback after it. */
  Stream<SQLException> sqlErrors() {
    return Stream.concat(Stream.ofNullable(failure), errors.stream())
        .flatMap(error -> adapter.sqlError(error).stream());
  }

  /** Throws what the work throws, unchanged, also a checked exception. */
  R run(Work<Tx, R> work) throws SQLException {
    try {
      adapter.transaction(transaction -> perform(work, transaction));
    } catch (Throwable error) {
      errors.add(error);
      errors.addAll(List.of(error.getSuppressed()));
      if (failure == null) {
        throw error;
      }
      if (error != failure) {
        // These tell of a rollback that failed.
        Stream.of(error.getSuppressed())
            .filter(other -> other != failure)
            .forEach(failure::addSuppressed);
      }
    }
    if (failure != null) {
      throw unchanged(failure);
    }
    if (!hasReturned) {
      throw new ReceiptException(
          "the adapter's transaction returned before its work had run", null);
    }
    return result;
  }

  private void perform(Work<Tx, R> work, Tx transaction) {
    if (hasBegun) {
      throw new ReceiptException(
          "the adapter ran a transaction's work again; turn its retries off", failure);
    }
    hasBegun = true;
    try {
      result = work.run(new Session<>(adapter, transaction));
      hasReturned = true;
    } catch (Throwable error) {
      failure = error instanceof Carrier carrier ? carrier.getCause() : error;
      throw new Carrier(failure);
    }
  }

  /** The public methods declare the body's exception. */
  @SuppressWarnings("unchecked")
  private static <X extends Throwable> RuntimeException unchanged(Throwable error) throws X {
    throw (X) error;
  }
}
