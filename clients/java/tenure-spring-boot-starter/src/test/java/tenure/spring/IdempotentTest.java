package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.HikariDataSource;
import example.shop.Actions;
import example.shop.Basket;
import example.shop.Orders;
import example.shop.Orders.Order;
import example.shop.Reports;
import example.shop.Stock;
import io.micrometer.core.instrument.MeterRegistry;
import jakarta.persistence.EntityManager;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLTimeoutException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionCallback;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Acquired;
import tenure.Cause;
import tenure.FingerprintMismatchException;
import tenure.InProgressException;
import tenure.InvalidArgumentException;
import tenure.LeaseLostException;
import tenure.Name;
import tenure.NoResultException;
import tenure.ResultNotEncodableException;
import tenure.StoredRecord;
import tenure.UnsureException;
import tenure.spring.InShop.State;

final class IdempotentTest extends InShop {
  private static final AtomicLong IDS = new AtomicLong();

  private final Order order = new Order(IDS.incrementAndGet(), 500);
  private final Name ofOrder = Name.of("orders", order.id());
  private final Name ofAction = Name.of("actions", key);
  @Autowired private Orders orders;
  @Autowired private Actions actions;
  @Autowired private TransactionTemplate transaction;
  @Autowired private DataSource database;
  @Autowired private EntityManager entities;

  private static <T> Callable<T> throwing(Exception error) {
    return () -> {
      throw error;
    };
  }

  private static <T> Callable<T> never() {
    return throwing(new IllegalStateException("it ran again"));
  }

  private static <T> TransactionCallback<T> inside(Callable<T> body) {
    return status -> {
      try {
        return body.call();
      } catch (Exception e) {
        throw new IllegalStateException(e);
      }
    };
  }

  @Test
  void aDuplicateGetsTheFirstResult() {
    assertThat(orders.place(order)).isEqualTo(orders.place(order));
    assertThat(orders.rows(order)).isOne();
    assertThatThrownBy(() -> orders.place(new Order(order.id(), 501)))
        .isInstanceOf(FingerprintMismatchException.class);
  }

  @Test
  void aReplayHasTheDeclaredType() throws Exception {
    UUID id = UUID.fromString(key);
    actions.plain(id, () -> List.of(order));
    assertThat(actions.plain(key, never())).containsExactly(order);
  }

  @Test
  void aKeyOfAnotherTypeIsRefused() {
    assertThatThrownBy(() -> actions.plain(null, never()))
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining("#key is null");
    assertThatThrownBy(() -> actions.plain(1.5, never()))
        .hasMessageContaining("#key is a java.lang.Double");
  }

  @Test
  void aHeldRecordIsInProgress() {
    client.acquire(ofAction);
    assertThatThrownBy(() -> actions.plain(key, never())).isInstanceOf(InProgressException.class);
  }

  @Test
  void anErrorComesBackAndEndsTheLease() {
    IOException error = new IOException("its own");
    assertThatThrownBy(() -> actions.plain(key, throwing(error))).isSameAs(error);
    assertThat(state(ofAction)).isEqualTo(State.ABSENT);
    assertThatThrownBy(() -> actions.plain(key, throwing(new UnsureException("perhaps"))))
        .isInstanceOf(UnsureException.class);
    assertThat(state(ofAction)).isEqualTo(State.HELD);
    assertThatThrownBy(CurrentLease::get).isInstanceOf(IllegalStateException.class);
  }

  @Test
  void aRecordWithoutAResultIsEmpty() {
    client.complete(ofAction, ((Acquired) client.acquire(ofAction)).token(), null);
    assertThat(actions.optional(key, 1)).isEmpty();
  }

  @Test
  void aResultThatCannotBeStoredNeverRunsAgain() {
    assertThatThrownBy(() -> actions.optional(key, Double.NaN))
        .isInstanceOf(ResultNotEncodableException.class);
    assertThatThrownBy(() -> actions.optional(key, 1)).isInstanceOf(NoResultException.class);
    transaction.executeWithoutResult(status -> {
      actions.optional(key + 2, Double.NaN);
      orders.place(order);
    });
    assertThat(orders.rows(order)).isOne();
    assertThat(state(ofOrder)).isEqualTo(State.COMPLETE);
    assertThatThrownBy(() -> actions.optional(key + 2, 1)).isInstanceOf(NoResultException.class);
  }

  @Test
  void aFutureIsRecordedWhenItCompletesEvenIfItsCallerHasLeft() {
    CompletableFuture<Long> result = new CompletableFuture<>();
    actions.later(key, result).cancel(true);
    assertThat(state(ofAction)).isEqualTo(State.HELD);
    result.complete(7L);
    client.await(ofAction, Duration.ofMinutes(1));
    assertThat(actions.later(key, null)).isCompletedWithValue(7L);
  }

  @Test
  void aFutureThatFailsIsAnError() {
    IOException error = new IOException("its own");
    assertThatThrownBy(() -> actions.later(key, CompletableFuture.failedFuture(error)).join())
        .cause()
        .isSameAs(error);
    assertThat(state(ofAction)).isEqualTo(State.ABSENT);
  }

  @Test
  void itCompletesAfterTheCommitOfItsCaller() {
    transaction.executeWithoutResult(status -> {
      assertThat(orders.place(order)).isEqualTo(orders.place(order));
      assertThat(state(ofOrder)).isEqualTo(State.HELD);
    });
    assertThat(state(ofOrder)).isEqualTo(State.COMPLETE);
    assertThat(orders.rows(order)).isOne();
  }

  @Test
  void theResultIsWhatWasReturnedAndNotWhatItWasAtTheCommit() throws Exception {
    transaction.execute(
        inside(() -> actions.plain(key, () -> new ArrayList<>(List.of(order))).remove(0)));
    assertThat(actions.plain(key, never())).containsExactly(order);
  }

  @Test
  void aRollbackAfterTheMethodReturnedLeavesATrace() {
    transaction.executeWithoutResult(status -> {
      orders.place(order);
      status.setRollbackOnly();
    });
    assertThat(state(ofOrder)).isEqualTo(State.ABANDONED);
    orders.place(order);
    assertThat(orders.rows(order)).isOne();
  }

  @Test
  void aSilentRollbackOfItsOwnTransactionLeavesATrace() throws Exception {
    actions.transactional(
        key,
        () -> {
          TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
          return null;
        });
    assertThat(state(ofAction)).isEqualTo(State.ABANDONED);
  }

  @Test
  void onlyARollbackToAnEarlierSavepointUndoesIt() {
    Order other = new Order(IDS.incrementAndGet(), 1);
    transaction.executeWithoutResult(status -> {
      orders.place(other);
      Object savepoint = status.createSavepoint();
      orders.place(order);
      status.rollbackToSavepoint(savepoint);
    });
    assertThat(state(Name.of("orders", other.id()))).isEqualTo(State.COMPLETE);
    assertThat(state(ofOrder)).isEqualTo(State.ABANDONED);
  }

  @Test
  void aCheckedExceptionThatCommitsLeavesATrace() {
    assertThatThrownBy(() -> actions.transactional(key, throwing(new IOException())))
        .isInstanceOf(IOException.class);
    assertThat(state(ofAction)).isEqualTo(State.ABANDONED);
  }

  @Test
  void itRunsAgainAfterAnErrorInTheSameTransaction() throws Exception {
    transaction.execute(
        inside(() -> {
          assertThatThrownBy(() -> actions.plain(key, throwing(new IOException())))
              .isInstanceOf(IOException.class);
          return actions.plain(key, () -> List.of(order));
        }));
    assertThat(actions.plain(key, never())).containsExactly(order);
  }

  @ParameterizedTest
  @CsvSource({"transactionManager", "jpa"})
  void aCommitWithAnUnknownOutcomeKeepsTheLease(String manager, @Autowired BeanFactory beans) {
    var template =
        new TransactionTemplate(beans.getBean(manager, PlatformTransactionManager.class));
    Callable<List<Order>> disconnect =
        () -> {
          DataSourceUtils.getConnection(database).unwrap(Connection.class).close();
          return null;
        };
    assertThatThrownBy(() -> template.execute(inside(() -> actions.plain(key, disconnect))))
        .isInstanceOfAny(TransactionException.class, DataAccessException.class);
    // The pool would hand the closed connection to the next test.
    ((HikariDataSource) database).getHikariPoolMXBean().softEvictConnections();
    assertThat(state(ofAction)).isEqualTo(State.HELD);
  }

  @Test
  void aCommitThatFailsAfterItsEffectKeepsTheLease() {
    // Spring rolls back after this exception, and reports that.
    @SuppressWarnings("serial")
    var losesAnswer =
        new DataSourceTransactionManager(database) {
          @Override
          protected void doCommit(DefaultTransactionStatus status) {
            super.doCommit(status);
            throw new DataAccessResourceFailureException("the connection broke");
          }
        };
    assertThatThrownBy(
            () -> new TransactionTemplate(losesAnswer).execute(status -> orders.place(order)))
        .isInstanceOf(DataAccessResourceFailureException.class);
    assertThat(orders.rows(order)).isOne();
    assertThat(state(ofOrder)).isEqualTo(State.HELD);
  }

  @ParameterizedTest
  @CsvSource({
    "java.util.concurrent.TimeoutException, HELD",
    "java.sql.SQLTimeoutException, ABANDONED"
  })
  void itDoesNotRunAgainInTheTransactionOfACallThatMayHaveRun(
      Class<? extends Exception> first, State ending) throws Exception {
    Exception error = first.getConstructor().newInstance();
    transaction.executeWithoutResult(status -> {
      assertThatThrownBy(() -> actions.plain(key, throwing(error))).isSameAs(error);
      assertThatThrownBy(() -> actions.plain(key, never()))
          .isInstanceOf(UnsureException.class)
          .hasCause(error);
      status.setRollbackOnly();
    });
    assertThat(state(ofAction)).isEqualTo(ending);
  }

  @Test
  void aTimeoutOfJdbcLeavesATrace() {
    assertThatThrownBy(() -> actions.plain(key, throwing(new SQLTimeoutException())))
        .isInstanceOf(SQLTimeoutException.class);
    assertThat(state(ofAction)).isEqualTo(State.ABANDONED);
  }

  @Test
  void aLostLeaseRollsTheTransactionBack() {
    Callable<?> overtaken =
        () -> {
          orders.place(order);
          client.release(ofAction, CurrentLease.get().token());
          return CurrentLease.get().lost().toCompletableFuture().get(1, TimeUnit.MINUTES);
        };
    assertThatThrownBy(() -> actions.withShortLease(key, overtaken))
        .isInstanceOf(LeaseLostException.class);
    assertThat(orders.rows(order)).isZero();
    assertThat(state(ofOrder)).isEqualTo(State.ABANDONED);
  }

  @Test
  void aScheduledJobRunsOnceWithItsToken(
      @Autowired Reports reports, @Autowired Reports.Archive archive) {
    reports.report();
    reports.report();
    long token = client.get(Name.of("shedlock", "report")).orElseThrow().token();
    assertThat(archive.written).containsExactly("report " + token);
  }

  @Test
  void aCallAfterARollbackToASavepointIsTold() {
    List<Boolean> told = new ArrayList<>();
    var call =
        inside(() ->
            actions.plain(
                key,
                () -> {
                  told.add(CurrentLease.get().mayHaveRun());
                  return List.of(order);
                }));
    transaction.executeWithoutResult(status -> {
      Object savepoint = status.createSavepoint();
      call.doInTransaction(status);
      status.rollbackToSavepoint(savepoint);
      call.doInTransaction(status);
    });
    assertThat(told).containsExactly(false, true);
    assertThat(state(ofAction)).isEqualTo(State.COMPLETE);
  }

  @Test
  void anErrorThatRollsBackReleases() {
    assertThatThrownBy(() -> actions.transactional(key, throwing(new ArithmeticException())))
        .isInstanceOf(ArithmeticException.class);
    assertThat(state(ofAction)).isEqualTo(State.ABSENT);
  }

  private Stock changedStock() {
    Stock stock = new Stock();
    stock.id = key;
    entities.persist(stock);
    entities.flush();
    stock.items = 5;
    return stock;
  }

  @Test
  void anEntityIsStoredAsItWasCommitted() {
    List<Stock> first = actions.stock(key, this::changedStock);
    assertThat(first.get(0).version).isOne();
    assertThat(actions.stock(key, null)).usingRecursiveComparison().isEqualTo(first);
  }

  @Test
  void anOptimisticLockConflictCanBeRetriedAtOnce(@Autowired JdbcTemplate db) {
    Supplier<Stock> conflicting =
        () -> {
          Stock stock = changedStock();
          db.update("update stock set version = 7 where id = ?", key);
          return stock;
        };
    assertThatThrownBy(() -> actions.stock(key, conflicting))
        .isInstanceOf(OptimisticLockingFailureException.class);
    assertThat(state(ofAction)).isEqualTo(State.ABANDONED);
  }

  @Test
  void aResultIsReadByTheCodecThatWroteIt() {
    assertThat(actions.beforeDeploy(key, 1)).isEqualTo(actions.afterDeploy(key, 2));
    assertThat(actions.afterDeploy(key + 2, 1)).isEqualTo(actions.withMapper(key + 2, 2));
    assertThat(actions.withMapper(key + 3, 1)).isEqualTo(actions.beforeDeploy(key + 3, 2));
    var stored = (StoredRecord.Complete) client.get(Name.of("totals", key + 2)).orElseThrow();
    assertThat(stored.payload().body()).asString().isEqualTo("{\"gross_cents\":1}");
  }

  @Test
  void aTakeoverByAnotherOrderIsNoSuccess(@Autowired JdbcTemplate db) {
    db.update("insert into orders values (?, ?)", order.id(), order.cents());
    client.lease(ofOrder).end(Cause.CUT_OFF);
    assertThatThrownBy(() -> orders.place(new Order(order.id(), 9900)))
        .hasMessageContaining("another order");
    orders.place(order);
    assertThat(orders.rows(order)).isOne();
  }

  @Test
  void aMapWithATypedValueIsStoredAndCounted(@Autowired MeterRegistry meters) {
    for (Object part : List.of(UUID.randomUUID(), Instant.EPOCH)) {
      assertThat(actions.details(key + part, part)).containsEntry("part", part.toString());
      assertThat(actions.details(key + part, "again")).containsEntry("part", part.toString());
    }
    assertThat(
            meters
                .counter("tenure.result.warnings", "scope", "details", "reason", "other_type")
                .count())
        .isEqualTo(2);
  }

  @Test
  void anEntityWithACycleFailsOnlyDuplicates() {
    Basket basket = new Basket();
    Basket.Line line = new Basket.Line();
    basket.id = key;
    line.id = key;
    line.basket = basket;
    basket.lines.add(line);
    assertThat(
            actions.basket(
                key,
                () -> {
                  entities.persist(basket);
                  return basket;
                }))
        .isSameAs(basket);
    assertThatThrownBy(() -> actions.basket(key, null)).isInstanceOf(NoResultException.class);
  }
}
