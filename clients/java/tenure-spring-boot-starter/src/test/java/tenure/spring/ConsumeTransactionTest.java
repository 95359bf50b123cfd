package tenure.spring;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Action;
import tenure.Consumed;
import tenure.InvalidArgumentException;
import tenure.Lease;
import tenure.Name;
import tenure.ReceiptException;

/** The transactions of {@code consume} begin and end inside its action. */
final class ConsumeTransactionTest extends InStore {
  private final Name name = Name.of("consumed", key);

  private Consumed consumeWithReceipt() {
    return client.consume(name, this::insert);
  }

  private void insert(Lease lease) {
    String sql = "insert into purchase (name, cents) values (?, 1)";
    try {
      lease.transaction(pool, Integer.class, connection -> db.update(sql, key));
    } catch (SQLException error) {
      throw new IllegalStateException(error);
    }
  }

  private void assertRefused(Runnable call) {
    assertThatThrownBy(call::run)
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining("inside a transaction");
    assertThat(client.get(name)).isEmpty();
  }

  @Test
  void anOpenTransactionIsRefusedBeforeTheAcquire() {
    assertRefused(() -> purchases.write(this::consumeWithReceipt));
    assertRefused(() -> new TransactionTemplate(manager).execute(status -> consumeWithReceipt()));
    purchases.write(() ->
        assertThat(client.async().consume(name, lease -> completedFuture(null)))
            .isCompletedExceptionally());
  }

  @Test
  void aTransactionInsideTheActionAndASuspendedOneAreAllowed() {
    var suspending = new TransactionTemplate(manager);
    suspending.setPropagationBehavior(TransactionDefinition.PROPAGATION_NOT_SUPPORTED);
    Action.Plain<RuntimeException> action = lease -> purchases.write(() -> insert(lease));
    purchases.write(() -> suspending.execute(status -> client.consume(name, action)));
    assertThat(consumeWithReceipt()).isEqualTo(new Consumed(false, true));
    assertThat(rows()).isOne();
  }

  @Test
  void aReceiptWhoseTransactionIsStillOpenFailsTheCall() {
    var open = new AtomicReference<TransactionStatus>();
    assertThatThrownBy(() ->
            client.consume(
                name,
                lease -> {
                  open.set(manager.getTransaction(null));
                  insert(lease);
                }))
        .isInstanceOf(ReceiptException.class)
        .hasMessageContaining("still open");
    manager.commit(open.get());
    assertThat(InShop.state(client, name)).isEqualTo(InShop.State.ABANDONED);
    assertThat(consumeWithReceipt()).isEqualTo(new Consumed(true, true));
    assertThat(rows()).isOne();
  }

  @Test
  void anInterruptDoesNotHideAReceiptWhoseTransactionIsStillOpen() {
    var open = new AtomicReference<TransactionStatus>();
    Action.Plain<RuntimeException> action =
        lease -> {
          open.set(manager.getTransaction(null));
          insert(lease);
          Thread.currentThread().interrupt();
        };
    try {
      assertThatThrownBy(() -> client.consume(name, action)).isInstanceOf(ReceiptException.class);
    } finally {
      Thread.interrupted();
      manager.rollback(open.get());
    }
  }

  @Test
  @Transactional
  void aTestsTransactionIsAllowedButNotTheApplicationsInsideIt() {
    assertRefused(() -> purchases.write(this::consumeWithReceipt));
    var own = new TransactionTemplate(manager);
    own.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    assertRefused(() -> own.execute(status -> consumeWithReceipt()));
    assertThat(consumeWithReceipt()).isEqualTo(new Consumed(true, true));
    assertThat(consumeWithReceipt()).isEqualTo(new Consumed(false, true));
    assertThat(rows()).isOne();
  }
}
