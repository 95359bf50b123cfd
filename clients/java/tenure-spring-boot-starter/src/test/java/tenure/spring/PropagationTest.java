package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_SERIALIZABLE;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NESTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.internal.spring.WatchedManagers;

/** A handler's transactions that do not simply join its request's. */
final class PropagationTest extends InTransactions {
  private TransactionTemplate template(int propagation) {
    var template = new TransactionTemplate(manager);
    template.setPropagationBehavior(propagation);
    return template;
  }

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa", "mariadb"})
  void aNewTransactionMayReadButNotWrite(String setup) throws Exception {
    use(setup);
    var separate = template(PROPAGATION_REQUIRES_NEW);
    Runnable write =
        () ->
            assertThatThrownBy(() -> separate.executeWithoutResult(status -> insert()))
                .hasMessageContaining("second DataSource");
    assertThat(respond(key, 200, write)).isEqualTo(500);
    assertThat(rows()).isZero();
    assertThat(respond(key, 200, () -> separate.execute(status -> rows()))).isEqualTo(200);
  }

  @Test
  void aSecondDataSourceMayWrite() throws Exception {
    var second = new DelegatingDataSource(pool);
    var audit =
        new TransactionTemplate(
            (PlatformTransactionManager) WatchedManagers.watch(new JdbcTransactionManager(second)));
    Runnable write =
        () ->
            audit.executeWithoutResult(status ->
                new JdbcTemplate(second)
                    .update("insert into purchase (name, cents) values (?, 0)", key));
    assertThat(respond(key, 503, write)).isEqualTo(503);
    assertThat(rows()).isOne();
  }

  @Test
  void aNestedTemplateThatWouldGetALowerIsolationLevelIsRefused() throws Exception {
    use("jdbc");
    var nested = template(PROPAGATION_NESTED);
    nested.setIsolationLevel(ISOLATION_SERIALIZABLE);
    Runnable handler =
        () ->
            assertThatThrownBy(() -> nested.executeWithoutResult(status -> insert()))
                .hasMessageContaining("SERIALIZABLE");
    assertThat(respond(key, 200, handler)).isEqualTo(500);
  }

  @Test
  void aNestedTemplateUndoesOnlyItsOwnWrites() throws Exception {
    use("jdbc");
    var nested = template(PROPAGATION_NESTED);
    Runnable undone =
        () ->
            nested.executeWithoutResult(status -> {
              insert();
              status.setRollbackOnly();
            });
    Runnable handler =
        () -> {
          undone.run();
          nested.executeWithoutResult(status -> {
            insert();
            undone.run();
          });
          insert();
        };
    assertThat(respond(key, 200, handler)).isEqualTo(200);
    assertThat(rows()).isEqualTo(2);
  }
}
