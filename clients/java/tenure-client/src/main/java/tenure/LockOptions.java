package tenure;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import tenure.internal.Text;
import tenure.internal.Time;

/** The options of {@link Tenure#lock}. They are immutable: each method returns a copy. */
public final class LockOptions {
  private static final int MAX_LIMIT = 256;
  private static final LockOptions DEFAULTS =
      new LockOptions(
          Options.defaults().resumable(false), ChronoUnit.FOREVER.getDuration(), 1, null);

  final int limit;
  final String holder;
  private final Options options;
  private final Duration timeout;

  private LockOptions(Options options, Duration timeout, int limit, String holder) {
    this.options = options;
    this.timeout = timeout;
    this.limit = limit;
    this.holder = holder;
  }

  public static LockOptions defaults() {
    return DEFAULTS;
  }

  /**
   * How long to wait for the lock: by default without a limit. Zero tries once. If the lock is
   * still held after this time, the call throws {@link InProgressException}.
   */
  public LockOptions timeout(Duration timeout) {
    return new LockOptions(options, Time.checked("timeout", timeout), limit, holder);
  }

  /** How many holders are admitted at a time: 1 by default, and at most 256. */
  public LockOptions limit(int limit) {
    if (limit < 1 || limit > MAX_LIMIT) {
      throw new InvalidArgumentException("limit", "must be 1 to " + MAX_LIMIT);
    }
    return new LockOptions(options, timeout, limit, holder);
  }

  /** The name that {@link Tenure#holders} shows, such as an address. By default the client's. */
  public LockOptions holder(String holder) {
    return new LockOptions(
        options, timeout, limit, Text.wellFormed("holder", requireNonNull(holder, "holder")));
  }

  /** How long the lock stays held after its process has died: 30 s. */
  public LockOptions lease(Duration lease) {
    return new LockOptions(options.lease(lease), timeout, limit, holder);
  }

  /** How long the block may run before the lock counts as lost: by default without a limit. */
  public LockOptions maxHold(Duration maxHold) {
    return new LockOptions(options.maxHold(maxHold), timeout, limit, holder);
  }

  boolean waitsForever() {
    return timeout.equals(DEFAULTS.timeout);
  }

  Options ofAcquire() {
    return options.with(
        copy -> {
          copy.wait = timeout;
          copy.lock = this;
        });
  }
}
