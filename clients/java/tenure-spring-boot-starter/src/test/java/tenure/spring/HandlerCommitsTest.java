package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import example.store.Purchase;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.security.access.AccessDeniedException;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.test.web.servlet.request.MockMvcRequestBuilders;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import tenure.internal.spring.WatchedManagers;

/** With a receipt, the handler's commits count, or the response is a 500. */
final class HandlerCommitsTest extends InTransactions {
  private final List<String> endings = new ArrayList<>();

  private void listen(String name) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            endings.add(name + (status == STATUS_COMMITTED ? " committed" : " rolled back"));
          }
        });
  }

  private void failInHibernate() {
    assertThatThrownBy(
            () -> commit(() -> entities.createNativeQuery("select 1 / 0").getResultList()))
        .hasMessageContaining("division by zero");
  }

  @ParameterizedTest
  @CsvSource({
    "jdbc, 200, 2, 2",
    "jdbc, 403, 2, 2",
    "jdbc, 401, 2, 4",
    "jdbc, 429, 0, 0",
    "jpa, 200, 2, 2",
    "jpa, 403, 2, 2",
    "jpa, 401, 2, 4",
    "mariadb, 403, 2, 2",
    "mariadb, 401, 2, 4"
  })
  void aWrongPinIsCounted(String setup, int status, int first, int afterRetry) throws Exception {
    use(setup);
    Runnable handler =
        () -> {
          commit(this::insert);
          rollBack(this::insert);
          insert();
        };
    assertThat(respond(key, status, handler)).isEqualTo(status);
    assertThat(rows()).isEqualTo(first);
    assertThat(respond(key, status, handler)).isEqualTo(status);
    assertThat(rows()).isEqualTo(afterRetry);
  }

  @Test
  void aWrongPinIsCountedIfSpringSecuritySendsTheResponse() {
    Runnable handler =
        () -> {
          purchases.add(key);
          throw new BadCredentialsException("wrong PIN");
        };
    assertThatThrownBy(() -> respond(key, 200, handler))
        .isInstanceOf(BadCredentialsException.class);
    assertThat(rows()).isOne();
  }

  @Test
  void aDenialAfterAWriteIsStored() throws Exception {
    for (int attempt = 0; attempt < 2; attempt++) {
      var request = request(key);
      request.setUserPrincipal(() -> "ada");
      String response =
          send(
              filter(client).build(),
              request,
              lease -> {
                purchases.add(key);
                throw new AccessDeniedException("not yours");
              });
      assertThat(response).startsWith("403");
    }
    assertThat(rows()).isOne();
  }

  @Test
  void aManagerMayHaveAnImmutableListOfListeners() {
    var own = new JdbcTransactionManager(pool);
    var listener = new TransactionExecutionListener() {};
    own.setTransactionExecutionListeners(List.of(listener));
    var watched = (JdbcTransactionManager) WatchedManagers.watch(own);
    assertThat(watched.getTransactionExecutionListeners()).contains(listener);
  }

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa"})
  void theListenersOfARolledBackTransactionSeeNoCommit(String setup) throws Exception {
    use(setup);
    respond(
        key,
        422,
        () -> {
          commit(() -> listen("first"));
          rollBack(() -> listen("second"));
        });
    assertThat(endings).containsExactly("second rolled back", "first committed");
  }

  @Test
  void theEntitiesOfARolledBackServiceAreNotSavedByTheNext() throws Exception {
    long id = purchases.add(key);
    Runnable handler =
        () -> {
          rollBack(() -> entities.find(Purchase.class, id).cents = 7);
          purchases.write(() -> entities.find(Purchase.class, id).cents++);
        };
    assertThat(respond(key, 200, handler)).isEqualTo(200);
    assertThat(entities.find(Purchase.class, id).cents).isEqualTo(101);
  }

  @ParameterizedTest
  @CsvSource({"jdbc, REQUIRED", "jdbc, NESTED", "jpa, REQUIRED"})
  void aCaughtInnerFailureStillRollsItsTransactionBack(String setup, String propagation)
      throws Exception {
    use(setup);
    var outer = new TransactionTemplate(manager);
    outer.setPropagationBehaviorName("PROPAGATION_" + propagation);
    Runnable handler =
        () -> {
          assertThatThrownBy(() ->
                  outer.executeWithoutResult(status -> {
                    insert();
                    rollBack(this::insert);
                  }))
              .isInstanceOf(UnexpectedRollbackException.class);
          commit(this::insert);
        };
    assertThat(respond(key, 200, handler)).isEqualTo(200);
    assertThat(rows()).isOne();
  }

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa"})
  void aFailedStatementUndoesNoEarlierCommit(String setup) throws Exception {
    use(setup);
    Runnable divide = () -> db.execute("select 1 / 0");
    Runnable handler =
        () -> {
          insert();
          assertThatThrownBy(divide::run).isInstanceOf(DataAccessException.class);
          assertThatThrownBy(() -> commit(divide)).isInstanceOf(DataAccessException.class);
          commit(this::insert);
        };
    assertThat(respond(key, 409, handler)).isEqualTo(409);
    assertThat(rows()).isEqualTo(2);
  }

  @Test
  void anErrorOfHibernateUndoesNoEarlierCommit() throws Exception {
    Runnable handler =
        () -> {
          long id = purchases.add(key);
          commit(() -> listen("first"));
          failInHibernate();
          assertThat(purchases.preview(id, it -> {}).name).isEqualTo(key);
        };
    assertThat(respond(key, 409, handler)).isEqualTo(409);
    assertThat(rows()).isOne();
    assertThat(endings).containsExactly("first committed");
  }

  @Test
  void aWriteAfterAnErrorOfHibernateFailsTheRequest() throws Exception {
    Runnable handler =
        () -> {
          failInHibernate();
          assertThatThrownBy(() -> purchases.add(key))
              .isInstanceOf(IllegalTransactionStateException.class);
        };
    assertThat(respond(key, 403, handler)).isEqualTo(500);
  }

  @Test
  @Transactional
  void aTestsTransactionSurvivesARejectedRequest() throws Exception {
    Runnable handler = () -> assertThatThrownBy(() -> commit(() -> db.execute("select 1 / 0")));
    insert();
    assertThat(respond(key, 409, handler)).isEqualTo(409);
    assertThat(rows()).isOne();
  }

  @RestController
  record Apology() {
    @PostMapping("/")
    void fail() {
      throw new ArithmeticException();
    }

    @ExceptionHandler(ArithmeticException.class)
    String apologize() {
      return "sorry";
    }
  }

  @Test
  void aHandledExceptionWithoutWritesKeepsItsResponse() throws Exception {
    var mvc =
        MockMvcBuilders.standaloneSetup(new Apology()).addFilters(filter(client).build()).build();
    var response =
        mvc.perform(MockMvcRequestBuilders.post("/").header("Idempotency-Key", key)).andReturn();
    assertThat(response.getResponse().getContentAsString()).isEqualTo("sorry");
  }

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa", "mariadb"})
  void aRedirectThatWouldLoseAWriteFails(String setup) throws Exception {
    use(setup);
    assertThat(respond(key, 307, () -> commit(this::rows))).isEqualTo(307);
    assertThat(respond(key, 307, this::insert)).isEqualTo(500);
    assertThat(rows()).isZero();
  }

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa"})
  void aHigherIsolationLevelIsRefused(String setup) {
    use(setup);
    var template = new TransactionTemplate(manager);
    template.setIsolationLevel(TransactionDefinition.ISOLATION_SERIALIZABLE);
    assertThatThrownBy(() -> respond(key, 200, () -> template.executeWithoutResult(it -> insert())))
        .isInstanceOf(IllegalTransactionStateException.class)
        .hasMessageContaining("SERIALIZABLE");
    assertThat(rows()).isZero();
  }
}
