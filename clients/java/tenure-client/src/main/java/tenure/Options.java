package tenure;

import java.time.Duration;
import java.util.function.Consumer;
import tenure.internal.Defaults;
import tenure.internal.Time;

/**
 * The options of a call. Each method returns a changed copy, so one can be a constant. A call
 * ignores those that it has no use for.
 */
public final class Options {
  private static final Options DEFAULTS = new Options();

  // Only a copy is changed, before it is returned.
  Duration lease = Defaults.LEASE;
  Duration ttl;
  Duration wait = Duration.ZERO;
  Duration timeout;
  String fingerprint;
  String attempt;
  Long notAfterMs;
  Ending onError;
  boolean stale;
  boolean strictResults;
  boolean isResumable = true;
  Duration maxHold;
  Boolean join;
  boolean returnsEarly;

  /** Whether a {@link ReceiptFallback} acquires the lease. */
  boolean hasFallback;

  /** Replaces {@link #timeout} for the acquire, or is null. */
  Duration acquireTimeout;

  /** Null unless this is the acquire of a lock. */
  LockOptions lock;

  private Options() {}

  public static Options defaults() {
    return DEFAULTS;
  }

  /** How long the holder is protected without a heartbeat: 30 s. */
  public Options lease(Duration lease) {
    return with(copy -> copy.lease = Time.checked("lease", lease));
  }

  /**
   * How long the record is kept: a day. It counts from the acquire, and again from the complete.
   */
  public Options ttl(Duration ttl) {
    return with(copy -> copy.ttl = Time.checked("ttl", ttl));
  }

  /** How long to wait for another holder: by default not at all, and at most a day. */
  public Options waitUpTo(Duration wait) {
    if (Time.checked("wait", wait).compareTo(Defaults.WAIT_MAX) > 0) {
      throw new InvalidArgumentException(
          "wait", "must be at most " + Defaults.WAIT_MAX.toMillis() + " ms");
    }
    return with(copy -> copy.wait = wait);
  }

  /** The time limit for the call with all its retries, not counting a wait: the client's. */
  public Options timeout(Duration timeout) {
    return with(copy -> copy.timeout = Time.checked("timeout", timeout));
  }

  /** A hash of the request, or null: see {@link Fingerprints}. A record with another is refused. */
  public Options fingerprint(String fingerprint) {
    return with(copy -> copy.fingerprint = fingerprint);
  }

  /**
   * The caller's own id for this try, or null for a new one. A caller that has stored it gets its
   * own lease again after a crash. Two callers must not share one.
   */
  public Options attempt(String attempt) {
    return with(copy -> copy.attempt = attempt);
  }

  /** The cluster time after which the command is refused with a {@link TooLateException}. */
  public Options notAfterMs(long notAfterMs) {
    return with(copy -> copy.notAfterMs = notAfterMs);
  }

  /**
   * How the lease ends after an error of the action. By default, or with null, it is released if no
   * holder can have had an effect and the scope is not manual, and else abandoned.
   */
  public Options onError(Ending onError) {
    return with(copy -> copy.onError = onError);
  }

  /** Whether any node may answer a {@code get}, with a record that may be out of date. */
  public Options stale(boolean stale) {
    return with(copy -> copy.stale = stale);
  }

  /**
   * Whether a result that does not read back as an equal value throws {@link
   * ResultNotEncodableException}. By default the first caller gets its value, and the client logs a
   * warning.
   */
  public Options strictResults(boolean strict) {
    return with(copy -> copy.strictResults = strict);
  }

  /**
   * How long an action may run: by default without a limit. After that the lease counts as lost, a
   * blocking action is interrupted, and the heartbeats stop. The lease is abandoned when the action
   * has stopped, unless {@link #onError} is {@link Ending#KEEP}. A result that the action still
   * returns is stored unless another caller has taken over. It applies to {@code once}, {@code
   * onceMany} and {@code withLease}.
   */
  public Options maxHold(Duration maxHold) {
    if (Time.checked("maxHold", maxHold).isZero()) {
      throw new InvalidArgumentException("maxHold", "must be more than zero");
    }
    return with(copy -> copy.maxHold = maxHold);
  }

  /**
   * Whether an {@link OutcomeUnknownException} names its attempt, so that the caller can resume it:
   * by default it does. With false, the client withdraws the attempt in the background instead, so
   * the record does not stay held. An {@link #attempt} that you set is never withdrawn.
   */
  public Options resumable(boolean resumable) {
    return with(copy -> copy.isResumable = resumable);
  }

  /**
   * Whether a blocking {@code once} in a Spring transaction completes its record only after that
   * has committed, and abandons it after a rollback. Use true if the action writes through the
   * transaction, and false if it has another effect, such as an email. The default is false, with a
   * warning in a whole-request receipt.
   */
  public Options join(boolean join) {
    return with(copy -> copy.join = join);
  }

  /**
   * Whether {@code once} may return before its result is recorded, which saves one commit. A crash
   * can then repeat an action whose caller saw success, and other clients briefly see the record in
   * progress. A later failure is logged, and reported as a {@link ResultWarning}.
   *
   * <p>The call still waits in a manual scope or a joined transaction, near the end of its lease,
   * and while completes fail or queue up. An enclosing {@code once} or {@code lock} on the same
   * thread waits for the result. An asynchronous one waits, up to half its timeout, for all calls
   * that its client began during its action.
   */
  public Options returnEarly(boolean returnsEarly) {
    return with(copy -> copy.returnsEarly = returnsEarly);
  }

  Options with(Consumer<Options> change) {
    Options copy = new Options();
    copy.lease = lease;
    copy.ttl = ttl;
    copy.wait = wait;
    copy.timeout = timeout;
    copy.fingerprint = fingerprint;
    copy.attempt = attempt;
    copy.notAfterMs = notAfterMs;
    copy.onError = onError;
    copy.stale = stale;
    copy.strictResults = strictResults;
    copy.isResumable = isResumable;
    copy.maxHold = maxHold;
    copy.lock = lock;
    copy.join = join;
    copy.returnsEarly = returnsEarly;
    copy.hasFallback = hasFallback;
    copy.acquireTimeout = acquireTimeout;
    change.accept(copy);
    return copy;
  }
}
