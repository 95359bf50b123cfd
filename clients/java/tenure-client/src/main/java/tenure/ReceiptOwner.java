package tenure;

import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import tenure.internal.Placeholders;
import tenure.internal.sql.JdbcAdapter;
import tenure.internal.sql.JdbcTransaction;
import tenure.internal.sql.Transaction;

/**
 * Whose receipts a transaction writes: a lease, or one call that has none. {@code fingerprint} may
 * be null.
 */
record ReceiptOwner(Name name, String fingerprint, ReceiptSteps steps, ResultEncoder encoder) {
  private static final Warnings WARNINGS = new Warnings();

  static ReceiptOwner withoutLease(Name name, String fingerprint) {
    validate(name, fingerprint);
    var encoder = new ResultEncoder(WARNINGS::log, name.scope(), false);
    return new ReceiptOwner(name, fingerprint, new ReceiptSteps(), encoder);
  }

  /** Applies the cluster's rules. MySQL would truncate a long key, which then matches another. */
  static void validate(Name name, String fingerprint) {
    validate("scope", requireNonNull(name, "name").scope(), 128);
    validate("key", name.key(), 255);
    Placeholders.checkKey(name.key());
    if (name.scope().contains(":")) {
      throw new InvalidArgumentException("scope", "must not contain ':'");
    }
    if (fingerprint != null && !fingerprint.matches("\\p{XDigit}{16,128}")) {
      throw new InvalidArgumentException("fingerprint", "must have 16 to 128 hex digits");
    }
  }

  private static void validate(String field, String text, int max) {
    if (!text.matches("[^\\p{Cc}\\p{Cs}]{1," + max + "}") || text.matches("(?U)\\s*")) {
      throw new InvalidArgumentException(
          field, "must have 1 to " + max + " characters, no control characters, and not be blank");
    }
  }

  <T> T transaction(
      DataSource database, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, ?> body)
      throws SQLException {
    requireNonNull(body, "body");
    ReceiptAdapter.Body<JdbcAdapter.Handle, T, Throwable> guarded =
        handle -> run(body, handle.connection(), receipt);
    var adapter = JdbcAdapter.of(database, requireNonNull(receipt, "receipt").isolation);
    return new ReceiptCall<>(this, adapter, codec, receipt, guarded).run();
  }

  <T> T transaction(
      Connection connection, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, ?> body)
      throws SQLException {
    requireNonNull(body, "body");
    if (!JdbcTransaction.isIdle(requireNonNull(connection, "connection"))) {
      throw steps.refuse(
          requireNonNull(receipt, "receipt").step,
          new InvalidArgumentException(
              "connection",
              "must be in auto-commit mode and outside a transaction, which could roll back after"
                  + " the record is complete; or pass a DataSource"));
    }
    int isolation = requireNonNull(receipt, "receipt").isolation;
    ReceiptAdapter.Body<JdbcAdapter.Handle, T, Throwable> adapted =
        handle -> run(body, connection, receipt);
    var adapter = new JdbcAdapter(() -> JdbcTransaction.begin(connection, isolation));
    return new ReceiptCall<>(this, adapter, codec, receipt, adapted).run();
  }

  private static <T> T run(
      TransactionBody<T, ?> body, Connection connection, ReceiptOptions receipt) throws Throwable {
    return receipt.guardsConnection ? BodyConnection.run(connection, body) : body.run(connection);
  }

  <Tx, T> T transaction(
      ReceiptAdapter<Tx> database,
      Codec<T> codec,
      ReceiptOptions receipt,
      ReceiptAdapter.Body<Tx, T, ?> body)
      throws SQLException {
    if (requireNonNull(receipt, "receipt").isolation != Transaction.DEFAULT_ISOLATION) {
      throw steps.refuse(
          receipt.step,
          new InvalidArgumentException(
              "isolation", "an adapter begins the transaction, so set the level there"));
    }
    return new ReceiptCall<>(this, database, codec, receipt, body).run();
  }
}
