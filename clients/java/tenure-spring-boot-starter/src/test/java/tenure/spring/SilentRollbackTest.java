package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Name;
import tenure.Options;
import tenure.spring.InShop.State;

/** After a caught SQL error, PostgreSQL turns the commit into a rollback. */
final class SilentRollbackTest extends InStore {
  private static final String LOGGED = "placed: PostgreSQL has rolled the transaction back";

  private final Name name = Name.of("placed", key);
  private final AtomicInteger connects = new AtomicInteger();
  private final TransactionTemplate transactions = new TransactionTemplate();

  @BeforeEach
  void createCoupon() {
    db.execute("create table if not exists coupons (id text primary key)");
    db.update("insert into coupons values (?)", key);
  }

  /** Another data source for Spring, in the same database. */
  private DataSource counted() {
    return new DelegatingDataSource(pool) {
      @Override
      public Connection getConnection() throws SQLException {
        connects.incrementAndGet();
        return super.getConnection();
      }
    };
  }

  private void use(String kind) {
    DataSource source = kind.equals("lazy") ? new LazyConnectionDataSourceProxy(counted()) : pool;
    db = new JdbcTemplate(source);
    transactions.setTransactionManager(
        kind.equals("jpa") ? manager : new DataSourceTransactionManager(source));
  }

  private void place(String form, Runnable body) {
    transactions.executeWithoutResult(status -> {
      if (form.equals("annotation")) {
        purchases.placeInCallers(key, body);
      } else {
        client.once(name, Options.defaults().join(true), lease -> body.run());
      }
    });
  }

  private void insert() {
    db.update("insert into purchase (name, cents) values (?, 1)", key);
  }

  private void redeem() {
    db.update("insert into coupons values (?)", key);
  }

  private static void caught(Runnable statement) {
    assertThatThrownBy(statement::run).isInstanceOf(DuplicateKeyException.class);
  }

  @ParameterizedTest
  @CsvSource({
    "annotation, jdbc", "annotation, lazy", "annotation, jpa",
    "join, jdbc", "join, lazy", "join, jpa"
  })
  void theRetryRunsAgain(String form, String kind, CapturedOutput log) {
    use(kind);
    place(
        form,
        () -> {
          insert();
          caught(this::redeem);
        });
    assertThat(InShop.state(client, name)).isEqualTo(State.ABANDONED);
    assertThat(log.getAll()).containsOnlyOnce(LOGGED);
    place(form, this::insert);
    place(form, this::insert);
    assertThat(rows()).isOne();
  }

  @Test
  void aTransactionalMethodWithAnEntityReturnsAndRunsAgain() {
    Runnable body =
        () -> {
          purchases.add(key);
          caught(this::redeem);
        };
    assertThat(purchases.place(key, body)).isEqualTo("placed");
    assertThat(purchases.place(key, () -> purchases.add(key))).isEqualTo("placed");
    assertThat(rows()).isOne();
  }

  @ParameterizedTest
  @ValueSource(strings = {"annotation", "join"})
  void theErrorMayComeInALaterHook(String form) {
    use("jdbc");
    var hook =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            caught(SilentRollbackTest.this::redeem);
          }
        };
    transactions.executeWithoutResult(status -> {
      place(form, this::insert);
      TransactionSynchronizationManager.registerSynchronization(hook);
    });
    assertThat(InShop.state(client, name)).isEqualTo(State.ABANDONED);
  }

  @ParameterizedTest
  @ValueSource(strings = {"annotation", "join"})
  void anErrorUnderASavepointCommits(String form) {
    use("jdbc");
    var nested = new TransactionTemplate(transactions.getTransactionManager());
    nested.setPropagationBehavior(TransactionDefinition.PROPAGATION_NESTED);
    place(
        form,
        () -> {
          insert();
          caught(() -> nested.executeWithoutResult(status -> redeem()));
        });
    assertThat(InShop.state(client, name)).isEqualTo(State.COMPLETE);
    assertThat(rows()).isOne();
  }

  @ParameterizedTest
  @ValueSource(strings = {"annotation", "join"})
  void aFailedTransactionOfAnotherDataSourceDoesNotCount(String form) {
    use("jdbc");
    DataSource other = counted();
    new TransactionTemplate(new DataSourceTransactionManager(other))
        .executeWithoutResult(status -> {
          caught(() -> new JdbcTemplate(other).update("insert into coupons values (?)", key));
          place(form, this::insert);
        });
    assertThat(InShop.state(client, name)).isEqualTo(State.COMPLETE);
    assertThat(rows()).isOne();
  }

  @ParameterizedTest
  @ValueSource(strings = {"annotation", "join"})
  void aLazyConnectionStaysUnopened(String form) {
    use("lazy");
    // The proxy reads its defaults from one connection.
    transactions.executeWithoutResult(status -> {});
    connects.set(0);
    place(form, () -> {});
    assertThat(InShop.state(client, name)).isEqualTo(State.COMPLETE);
    assertThat(connects).hasValue(0);
  }

  @Test
  void hibernatesDelayedConnectionStaysUnopened() {
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(counted());
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setPackagesToScan("example.store");
    factory.setJpaPropertyMap(Map.of("hibernate.connection.provider_disables_autocommit", true));
    factory.afterPropertiesSet();
    try (var entities = factory.getObject()) {
      transactions.setTransactionManager(new JpaTransactionManager(entities));
      connects.set(0);
      place("annotation", () -> {});
    }
    assertThat(InShop.state(client, name)).isEqualTo(State.COMPLETE);
    assertThat(connects).hasValue(0);
  }
}
