package tenure;

import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import tenure.internal.Time;
import tenure.internal.sql.Transaction;

/**
 * The options of a SQL transaction with a receipt (the row that records a committed transaction),
 * as in {@link Lease#transaction}. Options are immutable: each method returns a changed copy.
 */
public final class ReceiptOptions {
  /**
   * The step name of an HTTP request's receipt. The name has a control character, so no program's
   * step can equal it.
   */
  static final String REQUEST_STEP = "\u001frequest";

  private static final ReceiptOptions DEFAULTS =
      new ReceiptOptions(
          "", Duration.ofSeconds(5), null, Transaction.DEFAULT_ISOLATION, Set.of(), true);

  final String step;
  final Duration wait;
  final String schema;
  final int isolation;
  final boolean guardsConnection;
  private final Set<String> equivalents;

  private ReceiptOptions(
      String step,
      Duration wait,
      String schema,
      int isolation,
      Set<String> equivalents,
      boolean guardsConnection) {
    this.step = step;
    this.wait = wait;
    this.schema = schema;
    this.isolation = isolation;
    this.equivalents = equivalents;
    this.guardsConnection = guardsConnection;
  }

  /**
   * Returns the default receipt options: the connection's own schema and isolation level, no step
   * name, and a wait of 5 seconds for a concurrent transaction with the same key (on MySQL, {@code
   * innodb_lock_wait_timeout}).
   */
  public static ReceiptOptions defaults() {
    return DEFAULTS;
  }

  /**
   * Returns a copy for the receipt (a row in {@code tenure_receipts}) in which a middleware stores
   * a whole HTTP response. That receipt has a reserved step name, so it never collides with the
   * handler's own receipts. If the body returns null, its writes commit without a receipt. A second
   * transaction on the same lease replaces the receipt, as for an error page that is rendered
   * later.
   */
  public ReceiptOptions wholeRequest() {
    return new ReceiptOptions(REQUEST_STEP, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Returns a copy with which an existing receipt is also replayed if its fingerprint (request
   * hash) is one of {@code fingerprints}, instead of being refused as a different request.
   * Middleware passes the hashes of equivalent forms of the request.
   */
  public ReceiptOptions accepting(String... fingerprints) {
    return new ReceiptOptions(
        step, wait, schema, isolation, Set.copyOf(List.of(fingerprints)), guardsConnection);
  }

  boolean accepts(String own, String stored) {
    return own == null
        || stored == null
        || stored.equalsIgnoreCase(own)
        || equivalents.stream().anyMatch(stored::equalsIgnoreCase);
  }

  /**
   * Returns a copy that sets the step name, which tells apart several receipt transactions for the
   * same key. A later lease replays a committed step, but repeating it on the same lease throws.
   * The default is the empty string.
   */
  public ReceiptOptions step(String step) {
    if (!requireNonNull(step, "step").matches("[^\\p{Cc}\\p{Cs}]{0,64}")) {
      throw new InvalidArgumentException(
          "step", "must have at most 64 characters, and no control characters");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Returns a copy that sets how long to wait while another holder's SQL transaction for the same
   * key and step is still open, before the call throws {@link InProgressException}. The default is
   * 5 seconds. The limit does not apply to your own statements. MariaDB rounds it up to whole
   * seconds, and MySQL uses its own {@code innodb_lock_wait_timeout} instead.
   */
  public ReceiptOptions waitUpTo(Duration wait) {
    if (Time.checked("wait", wait).compareTo(Duration.ofDays(1)) > 0) {
      throw new InvalidArgumentException("wait", "must be at most a day");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Returns a copy that sets the database schema that contains the table {@code tenure_receipts},
   * or on MySQL its database. Pass the name without quotes. The default is the connection's current
   * schema.
   *
   * <p>Pass the same options to {@code Receipts.schema} and {@code Receipts.sweep}.
   */
  public ReceiptOptions schema(String schema) {
    if (requireNonNull(schema, "schema").isEmpty() || schema.indexOf('\0') >= 0) {
      throw new InvalidArgumentException("schema", "must not be empty or contain NUL");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Returns a copy that sets whether the body's JDBC connection and its statements fail as soon as
   * the body has ended. The default is true, so that a thread which the body has left running
   * cannot commit a statement after a rollback.
   *
   * <p>A guarded connection is a proxy: use {@link Connection#unwrap} instead of a cast. The
   * connection that {@code unwrap} returns is not guarded. The option does not apply to a {@link
   * ReceiptAdapter}.
   */
  public ReceiptOptions guardConnection(boolean guards) {
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guards);
  }

  /**
   * Returns a copy that sets the isolation level of the receipt's SQL transaction, as a JDBC
   * constant such as {@link Connection#TRANSACTION_SERIALIZABLE}. The default is the connection's
   * level. The call throws if it would join an open transaction that has a lower level, or if it
   * uses a {@link ReceiptAdapter}, which must set the level itself.
   */
  public ReceiptOptions isolation(int level) {
    if (Integer.bitCount(level) != 1 || level < 0 || level > Connection.TRANSACTION_SERIALIZABLE) {
      throw new InvalidArgumentException(
          "isolation", "must be a level of java.sql.Connection, such as TRANSACTION_SERIALIZABLE");
    }
    return new ReceiptOptions(step, wait, schema, level, equivalents, guardsConnection);
  }
}
