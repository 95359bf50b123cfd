package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import example.store.Purchase;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.TransactionCompletionCallbacks.BeforeCompletionCallback;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.UnexpectedRollbackException;
import tenure.Codec;
import tenure.Name;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.internal.spring.ManagedDataSource;

/** A request with a receipt loses none of Hibernate's work, and keeps none that was undone. */
final class RequestEntitiesTest extends InTransactions {
  private final List<String> audited = new ArrayList<>();

  /** As Envers does. */
  private void audit(String change) {
    entities
        .unwrap(SessionImplementor.class)
        .getTransactionCompletionCallbacks()
        .registerCallback((BeforeCompletionCallback) session -> audited.add(change));
  }

  private void inOwnReceipt(Runnable body) {
    try {
      Receipts.transaction(
          ManagedDataSource.forManager(manager),
          Name.of("step", key),
          null,
          Codec.json(Integer.class),
          ReceiptOptions.defaults(),
          connection -> {
            body.run();
            return 0;
          });
    } catch (SQLException error) {
      throw new IllegalStateException(error);
    }
  }

  @Test
  void aCaughtRollbackFailsTheHandlersOwnReceipt() throws Exception {
    long id = purchases.add(key);
    Runnable body =
        () -> {
          purchases.write(() -> entities.find(Purchase.class, id).cents++);
          rollBack(() -> {});
        };
    assertThatThrownBy(() -> respond(key, 201, () -> inOwnReceipt(body)))
        .isInstanceOf(UnexpectedRollbackException.class);
  }

  @Test
  void aServiceCanRejectARequestInTheHandlersOwnReceipt() throws Exception {
    Runnable reject =
        () -> {
          insert();
          throw new ArithmeticException();
        };
    Runnable handler =
        () -> {
          purchases.add(key);
          assertThatThrownBy(() -> inOwnReceipt(() -> commit(reject)))
              .isInstanceOf(ArithmeticException.class);
        };
    assertThat(respond(key, 422, handler)).isEqualTo(422);
    assertThat(rows()).isOne();
  }

  @Test
  void onlyACommitIsAudited() throws Exception {
    assertThat(respond(key, 422, () -> rollBack(() -> audit("undone")))).isEqualTo(422);
    assertThat(respond(key + 2, 422, () -> commit(() -> audit("kept")))).isEqualTo(422);
    assertThat(audited).containsExactly("kept");
  }

  @Test
  void aRollbackAfterAnAuditedCommitFailsTheRequest() throws Exception {
    Runnable handler =
        () -> {
          commit(() -> audit("kept"));
          rollBack(() -> audit("undone"));
        };
    assertThat(respond(key, 422, handler)).isEqualTo(500);
    assertThat(audited).isEmpty();
  }

  @Test
  void aBulkUpdateSurvivesALaterRollback() throws Exception {
    long id = purchases.add(key);
    String raise = "update Purchase set cents = 101 where id = :id";
    Runnable handler =
        () -> {
          commit(() -> entities.createQuery(raise).setParameter("id", id).executeUpdate());
          rollBack(this::insert);
        };
    assertThat(respond(key, 403, handler)).isEqualTo(403);
    assertThat(entities.find(Purchase.class, id).cents).isEqualTo(101);
  }

  @Test
  void aRemoveOutsideATransactionFailsTheRequest() throws Exception {
    long id = purchases.add(key);
    assertThat(respond(key, 200, () -> entities.remove(entities.find(Purchase.class, id))))
        .isEqualTo(500);
  }

  @Test
  void aMergeNeedsATransaction() throws Exception {
    Purchase detached = entities.find(Purchase.class, purchases.add(key));
    detached.cents = 7;
    assertThat(
            respond(
                key,
                200,
                () ->
                    assertThatThrownBy(() -> entities.merge(detached))
                        .hasMessageContaining("add @Transactional")))
        .isEqualTo(500);
    assertThat(respond(key + 2, 200, () -> commit(() -> entities.merge(detached)))).isEqualTo(200);
    assertThat(entities.find(Purchase.class, detached.id).cents).isEqualTo(7);
  }
}
