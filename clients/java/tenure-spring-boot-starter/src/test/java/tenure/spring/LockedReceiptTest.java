package tenure.spring;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Codec;
import tenure.InProgressException;
import tenure.Name;
import tenure.Payload;
import tenure.ReceiptException;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.Tenure;
import tenure.TransactionBody;

/** Receipts that meet deadlocks and locked tables. It needs the servers of tests/databases/run. */
@ParameterizedClass
@CsvSource({"postgresql, POSTGRESQL", "mariadb, MYSQL"})
@Timeout(120)
final class LockedReceiptTest {
  private static final ReceiptOptions BRIEF =
      ReceiptOptions.defaults().waitUpTo(Duration.ofMillis(100));

  private final String scope = UUID.randomUUID().toString();
  private final boolean isPostgresql;
  private final DataSource database;
  private final JdbcTemplate db;
  private final TransactionTemplate transactions;

  @AutoClose("shutdownNow")
  private final ExecutorService threads = Executors.newCachedThreadPool();

  LockedReceiptTest(String dialect, String server) {
    isPostgresql = dialect.equals("postgresql");
    String port = System.getenv("TENURE_TEST_" + server + "_PORT");
    database =
        new DriverManagerDataSource(
            "jdbc:" + dialect + "://127.0.0.1:" + port + "/tenure?sslMode=disable", "tenure", "");
    db = new JdbcTemplate(database);
    db.execute(Receipts.schema(dialect));
    db.execute("create table if not exists notes (id varchar(64))");
    transactions = new TransactionTemplate(new DataSourceTransactionManager(database));
  }

  private int receipt(String key, ReceiptOptions options, TransactionBody<Integer, Exception> body)
      throws Exception {
    return Receipts.transaction(
        database, Name.of(scope, key), null, Codec.json(Integer.class), options, body);
  }

  private int write(String key) {
    return db.update("insert into notes values (?)", scope + key);
  }

  private List<String> written() {
    return db.queryForList(
        "select substr(id, 37) from notes where id like ?", String.class, scope + "%");
  }

  /** Skips the messages that are in progress, and returns the other errors. */
  private List<Throwable> consume(List<String> batch, CyclicBarrier beforeLast) {
    List<Throwable> errors = new ArrayList<>();
    Consumer<String> handle =
        key -> {
          try {
            if (key.equals(batch.get(2))) {
              beforeLast.await();
            }
            receipt(
                key,
                ReceiptOptions.defaults().waitUpTo(Duration.ofMinutes(1)),
                connection -> write(key));
          } catch (InProgressException duplicate) {
            // Another consumer has the message.
          } catch (Exception error) {
            errors.add(error);
          }
        };
    try {
      transactions.executeWithoutResult(status -> batch.forEach(handle));
    } catch (UnexpectedRollbackException rolledBack) {
      errors.add(rolledBack);
    }
    return errors;
  }

  @Test
  void aDeadlockIsInProgressOnlyIfTheCallersTransactionSurvives() throws Exception {
    CyclicBarrier beforeLast = new CyclicBarrier(2);
    var rival = threads.submit(() -> consume(List.of("x", "a", "b"), beforeLast));
    List<Throwable> errors = consume(List.of("y", "b", "a"), beforeLast);
    errors.addAll(rival.get());
    if (isPostgresql) {
      assertThat(errors).isEmpty();
      assertThat(written()).containsExactlyInAnyOrder("x", "y", "a", "b");
    } else {
      assertThat(errors)
          .hasExactlyElementsOfTypes(ReceiptException.class, UnexpectedRollbackException.class);
      assertThat(written()).hasSize(3).contains("a", "b");
    }
  }

  @Test
  void aLockTimeoutIsInProgressAndTheCallersTransactionCommits() throws Exception {
    Runnable caller =
        () ->
            transactions.executeWithoutResult(status -> {
              write("x");
              assertThatThrownBy(() -> receipt("a", BRIEF, connection -> write("a")))
                  .isInstanceOf(InProgressException.class);
            });
    receipt("a", BRIEF, connection -> threads.submit(caller, 1).get());
    assertThat(written()).containsExactly("x");
  }

  @Test
  void aDeadlockOnAnotherConnectionLeavesTheCallersTransactionAlive() {
    TransactionBody<Integer, Exception> body =
        connection -> {
          throw new SQLException("Deadlock found when trying to get lock", "40001", 1213);
        };
    transactions.executeWithoutResult(status -> {
      write("x");
      assertThatThrownBy(() -> receipt("a", BRIEF, body)).hasMessageContaining("Deadlock");
    });
    assertThat(written()).containsExactly("x");
  }

  @Test
  void aTransactionThatEndedInTheBodyCannotCommitItsRest() {
    TransactionBody<Integer, Exception> body =
        connection -> {
          db.execute("rollback");
          throw new IllegalStateException();
        };
    assertThatThrownBy(() ->
            transactions.executeWithoutResult(status -> {
              write("x");
              assertThatThrownBy(() -> receipt("a", BRIEF, body))
                  .isInstanceOf(IllegalStateException.class);
              write("y");
            }))
        .isInstanceOf(UnexpectedRollbackException.class);
    assertThat(written()).isEmpty();
  }

  private <T> T whileTheTableIsLocked(Callable<T> call) throws Exception {
    try (Connection migration = database.getConnection();
        Statement statement = migration.createStatement()) {
      migration.setAutoCommit(false);
      statement.execute(
          isPostgresql ? "lock table tenure_receipts" : "lock tables tenure_receipts write");
      return threads.submit(call).get(20, SECONDS);
    }
  }

  @Test
  void theFallbacksReadKeepsItsTimeLimit() throws Exception {
    try (Tenure client =
        Tenure.builder().ignoreEnvironment().endpoints(InShop.CLUSTER.endpoints()).build()) {
      Name name = Name.of(scope, "a");
      assertThat(whileTheTableIsLocked(() -> client.fallback().find(name, null, database, BRIEF)))
          .isEmpty();
    }
  }

  @Test
  void theWaitAppliesToAMigrationAndNotToTheBody() throws Exception {
    assertThat(
            whileTheTableIsLocked(() -> catchThrowable(() -> receipt("a", BRIEF, connection -> 1))))
        .isInstanceOf(InProgressException.class);
    String limit = isPostgresql ? "show lock_timeout" : "select @@lock_wait_timeout";
    String usual = db.queryForObject(limit, String.class);
    receipt(
        "a",
        BRIEF,
        connection -> {
          assertThat(db.queryForObject(limit, String.class)).isEqualTo(usual);
          return 1;
        });
  }

  @Test
  void aGuardedConnectionStopsOnlyQueriesAfterTheBody() throws Exception {
    List<Statement> statements = new ArrayList<>();
    List<Connection> connections = new ArrayList<>();
    List<Throwable> late = new ArrayList<>();
    Codec<Integer> json = Codec.json(Integer.class);
    // The result is encoded after the body, while the transaction is still open.
    Codec<Integer> inspecting =
        new Codec<>() {
          @Override
          public Payload encode(Integer value) {
            late.add(catchThrowable(connections.get(0)::getAutoCommit));
            late.add(catchThrowable(statements.get(0)::cancel));
            late.add(catchThrowable(() -> assertThat(connections.get(0).isValid(1)).isFalse()));
            assertThatThrownBy(() -> statements.get(0).execute("select 1"))
                .isInstanceOf(ReceiptException.class);
            return json.encode(value);
          }

          @Override
          public Integer decode(Payload payload) {
            return json.decode(payload);
          }
        };
    Receipts.transaction(
        database,
        Name.of(scope, "a"),
        null,
        inspecting,
        BRIEF,
        connection -> {
          connections.add(connection);
          statements.add(connection.createStatement());
          return 1;
        });
    assertThat(late).isNotEmpty().containsOnlyNulls();
  }
}
