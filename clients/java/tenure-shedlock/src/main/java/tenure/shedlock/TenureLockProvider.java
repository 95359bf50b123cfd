package tenure.shedlock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import tenure.Acquired;
import tenure.InvalidArgumentException;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tenure.TenureException;

/**
 * A ShedLock {@code LockProvider} that stores its locks in a Tenure cluster. Each lock is a lease
 * whose key is the lock's name, and whose length is {@code lockAtMostFor}.
 *
 * <p>A lease lasts at most a day. A longer lock is renewed while its process lives, until {@code
 * lockAtMostFor} is over. If the process dies, such a lock expires within a day.
 *
 * <p>ShedLock's {@code KeepAliveLockProvider} renews a lock while its job runs, so that {@code
 * lockAtMostFor} can be a minute. Your own {@code LockProvider} bean replaces the starter's, so
 * declare both providers as beans, and mark the second as primary:
 *
 * <pre>{@code
 * TenureLockProvider locks(Tenure client, TenureProperties properties) {
 *   return new TenureLockProvider(client, properties.shedlock().scope());
 * }
 *
 * LockProvider keepAlive(TenureLockProvider locks) {
 *   var threads = new CustomizableThreadFactory("keep-alive-");
 *   threads.setDaemon(true);
 *   return new KeepAliveLockProvider(locks, Executors.newScheduledThreadPool(4, threads));
 * }
 * }</pre>
 *
 * <p>{@code current} still works, and renewals keep the token. {@code lockAtMostFor} must then be
 * at least 30 seconds, and at least {@code lockAtLeastFor}. You cannot use {@code LockExtender}. A
 * job that hangs keeps its lock until its process ends.
 *
 * <p>If a renewal meets an outage, the provider logs a warning, and retries until the job ends. The
 * lock can still expire meanwhile, so fence the job's writes with the token. If a renewal finds
 * that the lock has expired, ShedLock throws {@code IllegalStateException} when the job ends.
 */
public final class TenureLockProvider implements ExtensibleLockProvider {
  private final Tenure client;
  private final String scope;
  private final Duration renewal;

  /** A list, because a job may take further locks. Another thread may end one. */
  @SuppressWarnings("ThreadLocalUsage") // Each provider has its own names.
  private final ThreadLocal<List<Holding>> ofThread = ThreadLocal.withInitial(ArrayList::new);

  /**
   * Always throws, because services without a scope would skip each other's jobs.
   *
   * @deprecated pass a scope. The scope {@code shedlock} keeps the locks of this constructor.
   */
  @Deprecated
  public TenureLockProvider(Tenure client) {
    this(client, null);
  }

  /**
   * Creates a ShedLock provider that stores its locks through {@code client}, in the namespace
   * {@code scope}. Give services that share a cluster different scopes, so that equal lock names do
   * not collide.
   */
  public TenureLockProvider(Tenure client, String scope) {
    this(client, scope, Duration.ofMinutes(10));
  }

  TenureLockProvider(Tenure client, String scope, Duration renewal) {
    if (scope == null || scope.isBlank()) {
      throw new InvalidArgumentException(
          "scope",
          "ShedLock needs a scope per service, or services with equal lock names skip each other's"
              + " jobs. Set tenure.shedlock.scope, or pass the scope to TenureLockProvider. The"
              + " scope \"shedlock\" keeps the locks of earlier releases");
    }
    if (!scope.matches("[^:\\p{Cc}\\p{Cs}]{1,128}")) {
      throw new InvalidArgumentException("scope", "must have 1 to 128 characters and no ':'");
    }
    this.client = requireNonNull(client, "client");
    this.scope = scope;
    this.renewal = renewal;
  }

  /**
   * Tries to acquire the lock without waiting. Returns a {@link TenureLock}, or empty if another
   * holder has the lock, or the previous holder's {@code lockAtLeastFor} is not over.
   *
   * @throws LockException if the cluster refuses the request or does not respond, so that an outage
   *     is not mistaken for a job that runs elsewhere
   */
  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    Name name = new Name(scope, configuration.getName());
    Duration atMost = configuration.getLockAtMostFor();
    try {
      if (!(client.acquire(
              name, Options.defaults().resumable(false).lease(Holding.leaseFor(atMost)))
          instanceof Acquired acquired)) {
        return Optional.empty();
      }
      Holding holding = new Holding(client, name, acquired, renewal);
      holding.renewUpTo(acquired.at(), atMost);
      held().add(holding);
      return Optional.of(new TenureLock(holding, configuration));
    } catch (TenureException e) {
      throw new LockException("cannot lock " + name.key() + ": " + e.getMessage(), e);
    }
  }

  /**
   * Returns the response that granted the lock {@code lockName}, which this thread acquired, even
   * if it has expired. Its expiry time does not reflect later extensions. Use this method in a
   * {@code @SchedulerLock} job to get the fencing token, and to learn from {@code mayHaveRun()}
   * whether the previous run ended without unlocking. That is known only until the previous run's
   * record expires.
   *
   * @throws IllegalStateException if this thread did not acquire that lock, or it was unlocked
   */
  public Acquired current(String lockName) {
    return held().stream()
        .filter(holding -> holding.name.key().equals(lockName))
        .reduce((earlier, later) -> later)
        .orElseThrow(
            () -> new IllegalStateException("this thread does not hold the lock " + lockName))
        .acquired;
  }

  private List<Holding> held() {
    List<Holding> held = ofThread.get();
    held.removeIf(Holding::isOver);
    return held;
  }
}
