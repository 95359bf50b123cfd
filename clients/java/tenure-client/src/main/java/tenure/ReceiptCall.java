package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;
import static java.util.Objects.requireNonNullElse;

import java.sql.SQLException;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import tenure.ReceiptSteps.Blocked;
import tenure.ReceiptSteps.Progress;
import tenure.internal.Time;
import tenure.internal.sql.ReceiptTable;
import tenure.internal.sql.ReceiptTable.Failure;
import tenure.internal.sql.ReceiptTable.Result;
import tenure.internal.sql.ReceiptTable.Row;
import tenure.internal.sql.Session;
import tools.jackson.core.type.TypeReference;

/** One call of {@link Lease#transaction}, by the protocol of docs/internals/receipts.md. */
final class ReceiptCall<Tx, T> {
  private static final int CLAIM_TRIES = 3;

  /** The width of MySQL's column, which truncates outside strict mode. */
  private static final int MAX_TYPE_BYTES = 255;

  private final String attempt = UUID.randomUUID().toString().replace("-", "");
  private final ReceiptTable.Key key;
  private final String fingerprint;
  private final ReceiptSteps steps;
  private final ResultEncoder encoder;
  private final Codec<T> codec;
  private final ReceiptOptions options;
  private final ReceiptAdapter<Tx> adapter;
  private final ReceiptAdapter.Body<Tx, T, ?> body;

  private ReceiptTable table;

  /** The caller's transaction, or null. */
  private ReceiptAdapter.Outer<Tx> outer;

  private boolean isClaimed;
  private T value;

  /** Whether an error is that of the application's own work, which the action may handle. */
  private boolean isInBody;

  /** The state in which the call leaves its step. */
  private ReceiptSteps.State state;

  ReceiptCall(
      ReceiptOwner owner,
      ReceiptAdapter<Tx> adapter,
      Codec<T> codec,
      ReceiptOptions options,
      ReceiptAdapter.Body<Tx, T, ?> body) {
    this.options = requireNonNull(options, "receipt");
    key = new ReceiptTable.Key(owner.name().scope(), owner.name().key(), options.step);
    fingerprint = owner.fingerprint() == null ? null : owner.fingerprint().toLowerCase(Locale.ROOT);
    steps = owner.steps();
    encoder = owner.encoder();
    this.adapter = adapter;
    this.codec = requireNonNull(codec, "codec");
    this.body = requireNonNull(body, "body");
  }

  /** Also throws what the body throws. */
  T run() throws SQLException {
    state = steps.start(key.step());
    try {
      return claim();
    } catch (Throwable error) {
      boolean isOfReceipt = !isInBody || error instanceof ReceiptException;
      if (isOfReceipt && state == null) {
        state = ReceiptSteps.Failed.of(error);
      }
      throw error;
    } finally {
      steps.set(key.step(), state);
    }
  }

  private T claim() throws SQLException {
    for (int tries = 1; tries <= CLAIM_TRIES; tries++) {
      var transaction = new AdapterCall<Tx, Optional<Row>>(adapter);
      Optional<Row> found;
      try {
        found = transaction.run(this::work);
      } catch (Throwable error) {
        if (outer != null && transaction.sqlErrors().anyMatch(this::endedTheCallers)) {
          callerRolledBack(error);
        }
        if (!isClaimed && isRetryable(error)) {
          continue;
        }
        if (isClaimed && transaction.hasReturned()) {
          // A conflict or a constraint at the commit concerns the body's writes.
          isInBody = Set.of(Failure.CONFLICT, Failure.CONSTRAINT).contains(classify(error));
          if (!isInBody) {
            state =
                new Blocked(
                    new ReceiptException("the outcome of the commit is unknown", error), false);
          }
        }
        throw error;
      }
      if (isClaimed) {
        if (!isForgotten()) {
          succeeded(attempt);
        }
        return value;
      }
      if (found.isPresent()) {
        return replay(found.get());
      }
      // It was swept between the claim and the read.
    }
    throw block(InProgressException.ofReceipt(null));
  }

  /** Gives the receipt that was there already. */
  private Optional<Row> work(Session<Tx> db) throws SQLException {
    table = ReceiptTable.of("database", adapter.dialect(db.transaction()), options.schema);
    outer = adapter.join(db.transaction()).orElse(null);
    if (state == Progress.COMMITTED) {
      // A request replaces its own receipt.
      table.delete(db, key);
    }
    isClaimed = table.claim(db, key, fingerprint, attempt, Math.max(1, Time.millis(options.wait)));
    if (!isClaimed) {
      return table.read(db, key);
    }
    isInBody = true;
    adapter.runBody(
        db.transaction(),
        () -> {
          try {
            value = body.run(db.transaction());
          } catch (Throwable error) {
            throw new AdapterCall.Carrier(error);
          }
        });
    isInBody = false;
    if (!table.store(db, key, attempt, encodeValue())) {
      throw block(
          new ReceiptException(
              "the receipt is gone: the body has rolled back the transaction, or changed the row",
              null));
    }
    if (isForgotten()) {
      table.delete(db, key);
    }
    return Optional.empty();
  }

  /** Whether the writes commit without the receipt. */
  private boolean isForgotten() {
    return value == null && key.step().equals(ReceiptOptions.REQUEST_STEP);
  }

  /**
   * Whether an error shows that the caller's transaction has ended. The body may have met its
   * deadlock on another connection, so after the claim only a missing savepoint counts.
   */
  private boolean endedTheCallers(SQLException error) {
    return table.showsEndedTransaction(error)
        && !(isClaimed && table.classify(error) == Failure.CONFLICT);
  }

  /** Replaces an error on which the caller would skip a duplicate, and then commit the rest. */
  private void callerRolledBack(Throwable error) {
    outer.setRollbackOnly();
    if (!isClaimed
        || error instanceof InProgressException
        || error instanceof FingerprintMismatchException) {
      throw block(
          new ReceiptException(
              "the database has rolled back the whole transaction that the receipt joined, as MySQL"
                  + " does after a deadlock: retry that transaction from its start",
              error));
    }
  }

  private Failure classify(Throwable error) {
    return Receipts.classify(adapter, table, error);
  }

  /** For an error of the claim. Throws if it has a clearer meaning. */
  private boolean isRetryable(Throwable error) {
    Receipts.checkTableExists(adapter, table, error);
    Failure failure = classify(error);
    // A caller's transaction keeps its snapshot, so a retry would fail again.
    if (failure == Failure.LOCK_TIMEOUT || (failure == Failure.CONFLICT && outer != null)) {
      throw block(InProgressException.ofReceipt(error));
    }
    return failure == Failure.CONFLICT;
  }

  private T replay(Row row) {
    if (!options.accepts(fingerprint, row.fingerprint())) {
      throw block(new FingerprintMismatchException(row.fingerprint(), fingerprint));
    }
    if (row.result().body() == null) {
      throw block(
          new ReceiptException(
              "the receipt has no result, because an earlier body committed by itself: check its"
                  + " effect, and then fix or delete the row in tenure_receipts",
              null));
    }
    succeeded(row.attempt());
    return Results.decode(codec, payloadOf(row.result()));
  }

  private void succeeded(String writer) {
    state = outer == null ? Progress.COMMITTED : Progress.PENDING;
    if (outer != null) {
      outer.whenEnded(
          reader ->
              table
                  .read(new Session<>(adapter, reader), key)
                  .filter(row -> row.isFinishedBy(writer))
                  .isPresent(),
          this::callerEnded);
    }
  }

  private void callerEnded(boolean isCommitted) {
    state = ReceiptSteps.afterCaller(isCommitted);
    steps.set(key.step(), state);
  }

  private RuntimeException block(RuntimeException error) {
    state = new Blocked(error, false);
    return error;
  }

  private Result encodeValue() {
    try {
      if (Results.unfinished(codec, value) != null) {
        throw Results.notAResult();
      }
      Payload payload = encoder.forReceipt(codec, value);
      value = codec.forFirstCaller(value, payload);
      return columnsOf(payload);
    } catch (RuntimeException | StackOverflowError error) {
      throw new ReceiptException("the result cannot be stored, so the body is rolled back", error);
    }
  }

  private static Result columnsOf(Payload payload) {
    if (payload == null) {
      return new Result(new byte[0], null, null);
    }
    if (payload.size() > Payload.MAX_BYTES) {
      throw new PayloadTooLargeException(Payload.MAX_BYTES, payload.size());
    }
    String type = requireNonNullElse(payload.type(), "");
    if (type.getBytes(UTF_8).length > MAX_TYPE_BYTES) {
      throw new InvalidArgumentException("type", "must have at most " + MAX_TYPE_BYTES + " bytes");
    }
    Map<String, String> attributes = payload.attributes();
    return new Result(
        payload.body(),
        type,
        attributes.isEmpty() ? null : JsonCodec.STRICT.writeValueAsString(attributes));
  }

  static Payload payloadOf(Result result) {
    if (result.type() == null) {
      return null;
    }
    try {
      Map<String, String> attributes =
          JsonCodec.STRICT.readValue(
              requireNonNullElse(result.attributes(), "{}"), new TypeReference<>() {});
      return Payload.of(result.body(), result.type().isEmpty() ? null : result.type(), attributes);
    } catch (RuntimeException error) {
      throw new NoResultException("its receipt has invalid attributes", null, false, error);
    }
  }
}
