package tenure.shedlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static tenure.shedlock.KeepAliveTest.Pod.AT_MOST;
import static tenure.shedlock.KeepAliveTest.Pod.job;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import tenure.Acquired;
import tenure.Name;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.testing.Fault;
import tenure.testing.Operation;
import tenure.testing.TestCluster;

/** ShedLock's own KeepAliveLockProvider around Tenure's provider, with the manual's limits. */
@Timeout(300)
@Tag("costly")
final class KeepAliveTest {
  @AutoClose private static final TestCluster CLUSTER = TestCluster.builder().manualTime().start();
  private static final Tenure CLIENT = CLUSTER.client(it -> it.timeout(Duration.ofMinutes(1)));

  /** Renews every 20 ms, because the cluster's clock moves only when a test moves it. */
  private static final class Renewals extends ScheduledThreadPoolExecutor {
    private volatile ScheduledFuture<?> next;

    Renewals() {
      super(1);
    }

    @Override
    public ScheduledFuture<?> schedule(Runnable task, long delay, TimeUnit unit) {
      // ShedLock subtracts the time that the last request took.
      Duration half = AT_MOST.dividedBy(2);
      assertThat(Duration.ofMillis(unit.toMillis(delay))).isBetween(half.minusMinutes(1), half);
      next = super.schedule(task, 20, TimeUnit.MILLISECONDS);
      return next;
    }

    /** A renewal schedules the next before it is done. */
    boolean hasStopped() {
      ScheduledFuture<?> last = next;
      return last.isDone() && last == next;
    }
  }

  /** A process that takes a lock, prints its token, and holds it until its input ends. */
  static final class Pod {
    // Not in the outer class, whose initializer starts a cluster.
    static final Duration AT_MOST = Duration.ofMinutes(10);

    static LockConfiguration job(String name) {
      return new LockConfiguration(Instant.now(), name, AT_MOST, Duration.ZERO);
    }

    public static void main(String[] arguments) throws IOException {
      var locks =
          new TenureLockProvider(Tenure.builder().endpoints(arguments[0]).build(), "shedlock");
      new KeepAliveLockProvider(locks, new Renewals()).lock(job(arguments[1]));
      System.out.println(locks.current(arguments[1]).token());
      System.in.readAllBytes();
      System.exit(0);
    }
  }

  private final String name = UUID.randomUUID().toString();
  private final TenureLockProvider locks = new TenureLockProvider(CLIENT, "shedlock");

  @AutoClose("shutdownNow")
  private final Renewals renewals = new Renewals();

  @AfterEach
  void heal() {
    CLUSTER.clearFaults();
  }

  private SimpleLock keepAlive(TenureLockProvider provider) {
    return new KeepAliveLockProvider(provider, renewals).lock(job(name)).orElseThrow();
  }

  /** The grant of another instance, which has no keep-alive. */
  private Optional<Acquired> rival() {
    var other = new TenureLockProvider(CLIENT, "shedlock");
    return other.lock(job(name)).map(lock -> other.current(name));
  }

  private StoredRecord.Held record() {
    return (StoredRecord.Held) CLIENT.get(Name.of("shedlock", name)).orElseThrow();
  }

  private void awaitRenewal() {
    await().forever().until(() -> record().leaseLeft().equals(AT_MOST));
  }

  private void runFor(int halfPeriods) {
    for (int i = 0; i < halfPeriods; i++) {
      CLUSTER.advance(AT_MOST.dividedBy(2));
      awaitRenewal();
    }
  }

  @Test
  void aLongJobKeepsItsLockAndItsToken() {
    SimpleLock lock = keepAlive(locks);
    long token = locks.current(name).token();
    runFor(5);
    assertThat(rival()).isEmpty();
    assertThat(locks.current(name).token()).isEqualTo(token).isEqualTo(record().token());
    lock.unlock();
    Acquired next = rival().orElseThrow();
    assertThat(next.token()).isGreaterThan(token);
    assertThat(next.mayHaveRun()).isFalse();
  }

  @Test
  void aKilledProcessBlocksItsJobForOnePeriod() throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    var command = new ProcessBuilder(java, Pod.class.getName(), CLUSTER.endpoints().get(0), name);
    command.environment().keySet().removeIf(variable -> variable.startsWith("TENURE_"));
    command.environment().put("CLASSPATH", System.getProperty("java.class.path"));
    Process pod = command.redirectError(ProcessBuilder.Redirect.DISCARD).start();
    long token;
    try {
      token = Long.parseLong(pod.inputReader(UTF_8).readLine());
      runFor(3);
      assertThat(rival()).isEmpty();
    } finally {
      pod.destroyForcibly().waitFor();
    }
    // A renewal that was in flight at the kill may still arrive.
    CLUSTER.fault(Fault.loseRequest().on(Operation.EXTEND).always());
    CLUSTER.advance(AT_MOST.minusSeconds(1));
    assertThat(rival()).isEmpty();
    CLUSTER.advance(Duration.ofSeconds(2));
    Acquired next = rival().orElseThrow();
    assertThat(next.token()).isGreaterThan(token);
    assertThat(next.mayHaveRun()).isTrue();
  }

  @Test
  void aRenewalOutlastsAnOutageWithinTheClientsTimeout() {
    SimpleLock lock = keepAlive(locks);
    long outage = CLUSTER.fault(Fault.answer("no_leader").on(Operation.EXTEND).always());
    await().forever().until(() -> CLUSTER.fired(outage) > 2);
    heal();
    runFor(3);
    assertThat(rival()).isEmpty();
    lock.unlock();
  }

  @Test
  void renewalsOutlastALongerOutage() {
    SimpleLock lock = keepAlive(locks);
    outlastTheTimeoutOfARenewal();
    heal();
    runFor(3);
    assertThat(rival()).isEmpty();
    lock.unlock();
  }

  /** A completed run of the keep-alive's task has given up its request. */
  private void outlastTheTimeoutOfARenewal() {
    CLUSTER.fault(Fault.answer("no_leader").on(Operation.EXTEND).always());
    long before = renewals.getCompletedTaskCount();
    await()
        .atMost(Duration.ofSeconds(50))
        .until(() -> renewals.getCompletedTaskCount() > before + 1);
  }

  @Test
  void aJobCanEndDuringThatOutage() {
    SimpleLock lock = keepAlive(locks);
    outlastTheTimeoutOfARenewal();
    lock.unlock();
    assertThat(rival()).isPresent();
  }

  @Test
  void aFailedRenewalIsRetriedBeforeTheNextIsDue() throws Exception {
    SimpleLock lock = locks.lock(job(name)).orElseThrow();
    CLUSTER.advance(AT_MOST.dividedBy(2));
    CLUSTER.fault(Fault.answer("no_leader").on(Operation.EXTEND).always());
    SimpleLock extended =
        renewals.submit(() -> lock.extend(AT_MOST, Duration.ZERO)).get().orElseThrow();
    heal();
    awaitRenewal();
    extended.unlock();
  }

  @Test
  void aJobThatExtendsItsOwnLockLearnsOfAnOutage() {
    var impatient =
        new TenureLockProvider(CLUSTER.client(it -> it.timeout(Duration.ofSeconds(3))), "shedlock");
    SimpleLock lock = impatient.lock(job(name)).orElseThrow();
    CLUSTER.fault(Fault.answer("no_leader").on(Operation.EXTEND).always());
    assertThatThrownBy(() -> lock.extend(AT_MOST, Duration.ZERO)).isInstanceOf(LockException.class);
  }

  @Test
  @SuppressWarnings("deprecation")
  void aProviderNeedsAScope() {
    assertThatThrownBy(() -> new TenureLockProvider(CLIENT))
        .hasMessageContaining("\"shedlock\" keeps");
  }

  @Test
  void aLostLockFailsItsUnlock() {
    SimpleLock lock = keepAlive(locks);
    CLUSTER.advance(AT_MOST.plusSeconds(1));
    await().forever().until(renewals::hasStopped);
    long second = rival().orElseThrow().token();
    assertThatThrownBy(lock::unlock).isInstanceOf(IllegalStateException.class);
    assertThat(record().token()).isEqualTo(second);
  }
}
