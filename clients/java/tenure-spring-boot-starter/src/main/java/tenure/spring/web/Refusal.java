package tenure.spring.web;

import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.OptionalInt;
import org.springframework.core.NestedExceptionUtils;
import tenure.FingerprintMismatchException;
import tenure.InProgress;
import tenure.InProgressException;
import tenure.InvalidArgumentException;
import tenure.ReceiptException;
import tenure.TenureException;

/** A request gets a problem in place of a handler's response. */
final class Refusal extends Exception {
  private static final long serialVersionUID = 1;

  final Code code;
  final transient Problem problem;

  /** What is left of the holder's lease, or null. */
  final Duration leaseLeft;

  Refusal(Code code) {
    this(code, code.detail);
  }

  Refusal(Code code, String detail) {
    this(code, new Problem(code, detail, OptionalInt.empty(), false), null);
  }

  private Refusal(Code code, Problem problem, Duration leaseLeft) {
    super(problem.detail(), null, false, false);
    this.code = code;
    this.problem = problem;
    this.leaseLeft = leaseLeft;
  }

  static Refusal inProgress(InProgress held) {
    Code code = Code.IN_PROGRESS;
    String detail =
        held.expired()
            ? "the request may have run, and is not run again until an operator of the service"
                + " resolves it"
            : code.detail;
    Problem problem = new Problem(code, detail, OptionalInt.empty(), held.expired());
    return new Refusal(code, problem, held.expired() ? null : held.retryAfter());
  }

  /** What replaces a response after a {@link tenure.Lease#receiptFailure}. Null if it stands. */
  static Refusal ofReceipt(RuntimeException failure, int status) {
    if (failure instanceof FingerprintMismatchException) {
      return new Refusal(Code.KEY_REUSED);
    }
    if (failure instanceof InProgressException held) {
      return inProgress(held.inProgress());
    }
    String detail = "its transaction may not have committed: retry with the same key";
    return status < 400 ? new Refusal(Code.RESPONSE_BROKEN, detail) : null;
  }

  /** For a request that got no lease. */
  static Refusal ofCluster(TenureException error) {
    TenureException seen = error.getCause() instanceof TenureException cause ? cause : error;
    String limit =
        seen.code().equals("quota_exceeded")
            ? "quota"
            : seen.getMessage().contains("(rate_limit)") ? "rate limit" : null;
    if (limit == null) {
      return new Refusal(
          error instanceof InvalidArgumentException ? Code.INTERNAL : Code.STORE_UNREACHABLE);
    }
    return new Refusal(
        Code.STORE_UNREACHABLE,
        "the request was not processed, because the service has exceeded its "
            + limit
            + " in the store: retry later with the same key");
  }

  /** For a request whose own transaction has failed. */
  static Refusal ofTransaction(Exception error, boolean hasRun) {
    if (error instanceof Refusal ofQueue) {
      return ofQueue;
    }
    if (error instanceof FingerprintMismatchException || error instanceof InProgressException) {
      return ofReceipt((RuntimeException) error, 0);
    }
    if (hasRun) {
      return notCommitted("its transaction may not have committed");
    }
    // HikariCP's timeout has a further cause if the database is down.
    if (NestedExceptionUtils.getMostSpecificCause(error)
        instanceof SQLTransientConnectionException) {
      return new Refusal(Code.TOO_MANY_RUNNING);
    }
    return new Refusal(error instanceof ReceiptException ? Code.INTERNAL : Code.STORE_UNREACHABLE);
  }

  /** What replaces a response that has not committed as its request's receipt. */
  static Refusal notCommitted(String why) {
    return new Refusal(Code.RESPONSE_BROKEN, why + ": retry with the same key");
  }

  static Refusal notKept(int status) {
    Code code = Code.RESPONSE_NOT_KEPT;
    String detail =
        "the request got status "
            + status
            + " and is not run again: look up its result in another way";
    return new Refusal(code, new Problem(code, detail, OptionalInt.of(status), false), null);
  }
}
