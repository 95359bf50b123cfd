package tenure.shedlock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import tenure.Name;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.testing.Fault;
import tenure.testing.Operation;
import tenure.testing.TestCluster;

final class TenureLockProviderTest {
  private static final Duration NONE = Duration.ZERO;
  private static final Duration MINUTE = Duration.ofMinutes(1);
  private static final Duration HOUR = Duration.ofHours(1);
  private static final TestCluster CLUSTER = TestCluster.builder().manualTime().start();
  private static final Tenure CLIENT = CLUSTER.client();

  private final String name = UUID.randomUUID().toString();
  private final TenureLockProvider locks =
      new TenureLockProvider(CLIENT, "locks", Duration.ofMillis(10));

  @AfterEach
  void heal() {
    CLUSTER.clearFaults();
  }

  @AfterAll
  static void stop() {
    CLUSTER.close();
  }

  private LockConfiguration configuration(Duration atMost, Duration atLeast) {
    return new LockConfiguration(Instant.now(), name, atMost, atLeast);
  }

  private TenureLock lock(Duration atMost, Duration atLeast) {
    return (TenureLock) locks.lock(configuration(atMost, atLeast)).orElseThrow();
  }

  private boolean isFree() {
    Optional<SimpleLock> lock = locks.lock(configuration(MINUTE, NONE));
    lock.ifPresent(SimpleLock::unlock);
    return lock.isPresent();
  }

  private Duration leaseLeft() {
    return ((StoredRecord.Held) CLIENT.get(Name.of("locks", name)).orElseThrow()).leaseLeft();
  }

  @Test
  void oneOfManyGetsTheLockUntilItUnlocks() {
    var calls =
        Stream.generate(() ->
                CompletableFuture.supplyAsync(
                    () -> locks.lock(configuration(HOUR, NONE)), task -> new Thread(task).start()))
            .limit(8)
            .toList();
    List<SimpleLock> got = calls.stream().flatMap(call -> call.join().stream()).toList();
    assertThat(got).hasSize(1);
    got.get(0).unlock();
    assertThat(isFree()).isTrue();
  }

  @Test
  void aLockExpiresAndItsLateUnlockLeavesTheNextOneAlone() {
    TenureLock late = lock(MINUTE, NONE);
    CLUSTER.advance(MINUTE.minusMillis(1));
    assertThat(isFree()).isFalse();
    CLUSTER.advance(Duration.ofMillis(1));
    assertThat(lock(MINUTE, NONE).token()).isGreaterThan(late.token());
    late.unlock();
    assertThat(locks.current(name).tookOver()).isPresent();
    assertThat(isFree()).isFalse();
  }

  @Test
  void anEarlyUnlockHoldsForAtLeastAndNotForAtMost() {
    lock(HOUR, Duration.ofMinutes(10)).unlock();
    CLUSTER.advance(Duration.ofMinutes(9));
    assertThat(isFree()).isFalse();
    CLUSTER.advance(MINUTE);
    assertThat(isFree()).isTrue();
  }

  @Test
  void anExtensionKeepsTheTokenAndHasItsOwnTimes() {
    TenureLock first = lock(MINUTE, NONE);
    SimpleLock second = first.extend(HOUR, NONE).orElseThrow();
    assertThatThrownBy(first::unlock).isInstanceOf(IllegalStateException.class);
    CLUSTER.advance(Duration.ofMinutes(59));
    TenureLock third = (TenureLock) second.extend(HOUR, Duration.ofMinutes(5)).orElseThrow();
    assertThat(third.token()).isEqualTo(first.token());
    third.unlock();
    assertThat(isFree()).isFalse();
    CLUSTER.advance(Duration.ofMinutes(5));
    assertThat(isFree()).isTrue();
  }

  @Test
  void anExpiredLockIsNotRevived() {
    TenureLock lock = lock(MINUTE, NONE);
    CLUSTER.advance(MINUTE);
    assertThat(lock.extend(HOUR, NONE)).isEmpty();
    assertThat(isFree()).isTrue();
  }

  @Test
  void aLockOfSeveralDaysIsRenewedUntilItsEnd() {
    lock(Duration.ofHours(60), NONE);
    for (int hoursLeft : new int[] {24, 20}) {
      CLUSTER.advance(Duration.ofHours(20));
      await().atMost(MINUTE).until(() -> leaseLeft().equals(Duration.ofHours(hoursLeft)));
    }
    // The last renewal may still come. It extends by the shortest lease, to learn the time.
    Duration shortestLease = Duration.ofMillis(2);
    CLUSTER.advance(Duration.ofHours(20).minus(shortestLease));
    assertThat(isFree()).isFalse();
    CLUSTER.advance(shortestLease);
    assertThat(isFree()).isTrue();
  }

  @Test
  void aWeeklyJobStaysLockedForDays() {
    lock(Duration.ofDays(7), Duration.ofDays(6)).unlock();
    CLUSTER.advance(Duration.ofDays(5));
    assertThat(isFree()).isFalse();
    CLUSTER.advance(Duration.ofDays(1));
    assertThat(isFree()).isTrue();
  }

  @Test
  void aLockOfNoTimeIsGranted() {
    assertThat(locks.lock(configuration(NONE, NONE))).isPresent();
  }

  @Test
  void aJobSeesItsTokenAndCanExtend() {
    AtomicLong token = new AtomicLong();
    Runnable job =
        () -> {
          LockExtender.extendActiveLock(HOUR, NONE);
          assertThat(leaseLeft()).isEqualTo(HOUR);
          token.set(locks.current(name).token());
        };
    new DefaultLockingTaskExecutor(locks).executeWithLock(job, configuration(MINUTE, NONE));
    assertThatThrownBy(() -> locks.current(name)).isInstanceOf(IllegalStateException.class);
    assertThat(token.get()).isPositive().isLessThan(lock(MINUTE, NONE).token());
  }

  @Test
  void anInterruptedJobUnlocks() {
    TenureLock lock = lock(HOUR, NONE);
    Thread.currentThread().interrupt();
    lock.unlock();
    assertThat(Thread.interrupted()).isTrue();
    assertThat(isFree()).isTrue();
  }

  @Test
  void aLostAnswerStillLocks() {
    CLUSTER.fault(Fault.loseAnswer().on(Operation.ACQUIRE));
    lock(HOUR, NONE);
    assertThat(isFree()).isFalse();
  }

  @Test
  void anOutageIsAnErrorAndNotALockOfAnother() {
    var impatient =
        new TenureLockProvider(
            CLUSTER.client(client -> client.timeout(Duration.ofMillis(200))), "shedlock");
    CLUSTER.fault(Fault.answer("no_leader").always());
    assertThatThrownBy(() -> impatient.lock(configuration(HOUR, NONE)))
        .isInstanceOf(LockException.class)
        .hasMessageContaining(name);
  }

  @Test
  void atLeastCountsFromTheGrant() {
    Instant requested = Instant.now().minus(HOUR);
    locks
        .lock(new LockConfiguration(requested, name, HOUR, Duration.ofMinutes(10)))
        .orElseThrow()
        .unlock();
    CLUSTER.advance(Duration.ofMinutes(9));
    assertThat(isFree()).isFalse();
  }

  @Test
  void anUnlockOutlastsAnOutage() {
    var impatient =
        new TenureLockProvider(
            CLUSTER.client(client -> client.timeout(Duration.ofSeconds(3))), "locks");
    assertThat(isFree()).isTrue();
    SimpleLock lock = impatient.lock(configuration(HOUR, NONE)).orElseThrow();
    CLUSTER.fault(Fault.answer("no_leader").always());
    lock.unlock();
    CLUSTER.clearFaults();
    await().atMost(MINUTE).until(this::isFree);
  }
}
