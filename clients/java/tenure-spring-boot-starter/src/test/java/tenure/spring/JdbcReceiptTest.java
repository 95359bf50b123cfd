package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.awaitility.Awaitility.await;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.CsvSource;
import org.postgresql.PGConnection;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.Codec;
import tenure.FingerprintMismatchException;
import tenure.InvalidArgumentException;
import tenure.Name;
import tenure.ReceiptAdapter;
import tenure.ReceiptContract;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.Replay;
import tenure.Tenure;
import tenure.TransactionBody;
import tenure.internal.sql.JdbcAdapter;
import tenure.internal.sql.Transaction;

/**
 * Receipts without a lease, and the lifetime of their connections. It needs the servers of
 * tests/databases/run.
 */
@ParameterizedClass
@CsvSource({"postgresql, POSTGRESQL", "mariadb, MYSQL"})
@Timeout(120)
final class JdbcReceiptTest {
  private static final Tenure CLIENT =
      InShop.CLUSTER.client(settings -> settings.fallbackTimeout(Duration.ofHours(1)));
  private static final String FINGERPRINT = "a".repeat(64);

  private final Name name = Name.of("jdbc", UUID.randomUUID());
  private final String insert = "insert into notes values ('" + name.key() + "')";
  private final boolean isPostgresql;
  private final DataSource database;
  private final JdbcTemplate db;

  @AutoClose("shutdownNow")
  private final ExecutorService threads = Executors.newCachedThreadPool();

  JdbcReceiptTest(String dialect, String server) {
    isPostgresql = dialect.equals("postgresql");
    String port = System.getenv("TENURE_TEST_" + server + "_PORT");
    database =
        new DriverManagerDataSource(
            "jdbc:" + dialect + "://127.0.0.1:" + port + "/tenure?sslMode=disable", "tenure", "");
    db = new JdbcTemplate(database);
    db.execute(Receipts.schema(dialect));
    db.execute("create table if not exists notes (id varchar(64))");
  }

  private Integer underLease(TransactionBody<Integer, Exception> body) throws Exception {
    return CLIENT
        .once(name, Integer.class, lease -> lease.transaction(database, Integer.class, body))
        .value();
  }

  private Integer withoutLease(Name given, String fingerprint) throws SQLException {
    return Receipts.transaction(
        database, given, fingerprint, Integer.class, connection -> db.update(insert));
  }

  private int rows() {
    return db.queryForObject("select count(*) from notes where id = ?", Integer.class, name.key());
  }

  @Test
  void aReceiptWithoutALeaseUsesTheSameRow() throws Exception {
    assertThat(withoutLease(name, FINGERPRINT)).isOne().isEqualTo(withoutLease(name, null));
    assertThat(underLease(connection -> 2)).isOne();
    assertThatThrownBy(() -> withoutLease(name, "b".repeat(64)))
        .isInstanceOf(FingerprintMismatchException.class);
    assertThat(rows()).isOne();
  }

  @Test
  void itAppliesTheClustersLimits() throws SQLException {
    for (Name bad :
        List.of(
            Name.of("a:b", "k"),
            Name.of("s", " "),
            Name.of("s", "k\n"),
            Name.of("s", "k".repeat(256)))) {
      assertThatThrownBy(() -> withoutLease(bad, null))
          .isInstanceOf(InvalidArgumentException.class);
    }
    assertThatThrownBy(() -> withoutLease(name, "xyz")).hasMessageContaining("hex digits");
    assertThat(withoutLease(Name.of(name.key(), "😀".repeat(255)), null)).isOne();
  }

  @Test
  void theFallbacksReadDoesNotWaitForAWriter() throws Exception {
    Callable<Optional<Replay>> read =
        () -> CLIENT.fallback().find(name, null, database, ReceiptOptions.defaults());
    underLease(connection -> {
      assertThat(threads.submit(read).get(30, TimeUnit.SECONDS)).isEmpty();
      return 7;
    });
    assertThat(read.call().orElseThrow().value(Codec.json(Integer.class))).isEqualTo(7);
  }

  @Test
  void theFallbacksReadDoesNotWaitForAFullPool() throws SQLException {
    Tenure impatient =
        InShop.CLUSTER.client(settings -> settings.fallbackTimeout(Duration.ofMillis(50)));
    try (var pool = new HikariDataSource()) {
      pool.setDataSource(database);
      pool.setMaximumPoolSize(1);
      pool.setConnectionTimeout(0);
      Connection only = pool.getConnection();
      assertThat(impatient.fallback().find(name, null, pool, ReceiptOptions.defaults())).isEmpty();
      assertThat(Thread.interrupted()).isFalse();
      only.close();
    }
  }

  @Test
  void anUnguardedConnectionKeepsItsClassAndFailsAfterTheCall() throws Exception {
    ReceiptOptions unguarded = ReceiptOptions.defaults().guardConnection(false);
    try (var pool = new HikariDataSource()) {
      pool.setDataSource(database);
      pool.setMaximumPoolSize(2);
      for (DataSource source : List.of(database, pool)) {
        CompletableFuture<Connection> given = new CompletableFuture<>();
        CompletableFuture<Statement> statement = new CompletableFuture<>();
        TransactionBody<Integer, Exception> body =
            connection -> {
              given.complete(connection);
              statement.complete(connection.createStatement());
              throw new IOException();
            };
        assertThatThrownBy(() ->
                CLIENT.once(
                    name,
                    lease -> lease.transaction(source, Codec.json(Integer.class), unguarded, body)))
            .isInstanceOf(IOException.class);
        try (Connection next = source.getConnection()) {
          assertThat(given.join()).hasSameClassAs(next);
          assertThatThrownBy(() -> statement.join().execute(insert))
              .isInstanceOf(SQLException.class);
          assertThatThrownBy(() -> given.join().createStatement().execute(insert))
              .isInstanceOf(SQLException.class);
        }
      }
    }
  }

  @Test
  void aStatementCannotWriteAfterTheRollback() {
    CompletableFuture<Throwable> late = new CompletableFuture<>();
    TransactionBody<Integer, Exception> body =
        connection -> {
          assertThat(connection instanceof PGConnection).isEqualTo(isPostgresql);
          Statement statement = connection.createStatement();
          // The hook stands for a thread that the body has left behind.
          TransactionSynchronizationManager.registerSynchronization(
              new TransactionSynchronization() {
                @Override
                public void afterCompletion(int status) {
                  late.complete(catchThrowable(() -> statement.execute(insert)));
                }
              });
          throw new IOException();
        };
    assertThatThrownBy(() -> underLease(body)).isInstanceOf(IOException.class);
    assertThat(rows()).isZero();
    assertThat(late.join()).hasMessage("the receipt's transaction has ended");
  }

  @Test
  void aStatementThatFailsAfterTheBodyFailsTheCall() {
    String sleep = isPostgresql ? "select pg_sleep(99)" : "insert into notes select sleep(99)";
    String running =
        isPostgresql
            ? "select pid from pg_stat_activity where query = ?"
            : "select id from information_schema.processlist where info = ?";
    TransactionBody<Integer, Exception> body =
        connection -> {
          db.update(insert);
          var unused = threads.submit(() -> connection.createStatement().execute(sleep));
          long session =
              await()
                  .forever()
                  .until(
                      () -> db.queryForList(running, Long.class, sleep), found -> !found.isEmpty())
                  .get(0);
          threads.execute(() -> {
            await().forever().until(connection::isClosed);
            db.execute(
                (isPostgresql ? "select pg_cancel_backend(%s)" : "kill query %s")
                    .formatted(session));
          });
          return 1;
        };
    assertThatThrownBy(() -> underLease(body)).hasMessageContaining("did not wait for");
    assertThat(rows()).isZero();
  }

  @Test
  void aBodyThatContinuesAfterTheDatabaseRolledBackWritesNothing() {
    // MySQL does this to the victim of a deadlock.
    assertThatThrownBy(() ->
            underLease(connection -> {
              db.execute("rollback");
              return db.update(insert);
            }))
        .hasMessageContaining("the receipt is gone");
    assertThat(rows()).isZero();
  }

  @Test
  void anAdapterThatNestsAsASavepointFailsTheContract() {
    JdbcAdapter jdbc = JdbcAdapter.of(database, Transaction.DEFAULT_ISOLATION);
    var withoutJoin =
        new ReceiptAdapter<JdbcAdapter.Handle>() {
          @Override
          public String dialect(JdbcAdapter.Handle handle) throws SQLException {
            return jdbc.dialect(handle);
          }

          @Override
          public void transaction(Consumer<JdbcAdapter.Handle> work) throws SQLException {
            jdbc.transaction(work);
          }

          @Override
          public List<Object[]> query(JdbcAdapter.Handle handle, String sql, String... values)
              throws SQLException {
            return jdbc.query(handle, sql, values);
          }
        };
    assertThatThrownBy(() -> ReceiptContract.verify(withoutJoin))
        .hasMessageContaining("the case \"nesting\" failed");
  }
}
