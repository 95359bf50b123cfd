package tenure;

import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import tenure.internal.Time;
import tenure.internal.sql.Transaction;

/** The options of {@link Lease#transaction}. They are immutable: each method returns a copy. */
public final class ReceiptOptions {
  /** It has a control character, so no program's step has this name. */
  static final String REQUEST_STEP = "\u001frequest";

  private static final ReceiptOptions DEFAULTS =
      new ReceiptOptions(
          "", Duration.ofSeconds(5), null, Transaction.DEFAULT_ISOLATION, Set.of(), false);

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

  public static ReceiptOptions defaults() {
    return DEFAULTS;
  }

  /**
   * Returns a copy with the reserved step under which a middleware stores the response to a whole
   * request.
   */
  public ReceiptOptions wholeRequest() {
    return new ReceiptOptions(REQUEST_STEP, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Returns a copy with which a receipt also replays if it has one of these fingerprints. A
   * middleware passes the other fingerprints that one request can have.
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

  /** Each further receipt under one lease needs its own name. The default is empty. */
  public ReceiptOptions step(String step) {
    if (!requireNonNull(step, "step").matches("[^\\p{Cc}\\p{Cs}]{0,64}")) {
      throw new InvalidArgumentException(
          "step", "must have at most 64 characters, and no control characters");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /** How long to wait for another holder's open transaction: 5 s. It does not apply to the body. */
  public ReceiptOptions waitUpTo(Duration wait) {
    if (Time.checked("wait", wait).compareTo(Duration.ofDays(1)) > 0) {
      throw new InvalidArgumentException("wait", "must be at most a day");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * The schema of the table, or on MySQL its database. It is a plain name, and is quoted. By
   * default the connection decides.
   */
  public ReceiptOptions schema(String schema) {
    if (requireNonNull(schema, "schema").isEmpty() || schema.indexOf('\0') >= 0) {
      throw new InvalidArgumentException("schema", "must not be empty or contain NUL");
    }
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guardsConnection);
  }

  /**
   * Set this if the body shares its connection with other threads. The connection and its
   * statements then fail as soon as the body has ended. By default they fail once the connection is
   * closed, so a statement between the rollback and the close can commit.
   *
   * <p>The guarded connection is a proxy: use {@link Connection#unwrap} instead of a cast. A
   * connection or a transaction of the caller is never guarded.
   */
  public ReceiptOptions guardConnection(boolean guards) {
    return new ReceiptOptions(step, wait, schema, isolation, equivalents, guards);
  }

  /**
   * The isolation level, such as {@link Connection#TRANSACTION_SERIALIZABLE}. By default the
   * connection's. A caller's transaction with a lower level is refused.
   */
  public ReceiptOptions isolation(int level) {
    if (Integer.bitCount(level) != 1 || level < 0 || level > Connection.TRANSACTION_SERIALIZABLE) {
      throw new InvalidArgumentException(
          "isolation", "must be a level of java.sql.Connection, such as TRANSACTION_SERIALIZABLE");
    }
    return new ReceiptOptions(step, wait, schema, level, equivalents, guardsConnection);
  }
}
