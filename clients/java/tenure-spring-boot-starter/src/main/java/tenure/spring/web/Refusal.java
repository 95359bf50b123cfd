package tenure.spring.web;

import java.time.Duration;
import java.util.OptionalInt;
import tenure.FingerprintMismatchException;
import tenure.InProgress;
import tenure.InProgressException;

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
