package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import example.store.Purchase;
import jakarta.persistence.EntityManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.orm.jpa.support.OpenEntityManagerInViewInterceptor;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.context.request.ServletWebRequest;
import tenure.Codec;
import tenure.Name;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.internal.spring.ManagedDataSource;
import tenure.spring.web.IdempotencyFilter;

/** A handler writes the rows that it writes without a receipt. */
final class UnsavedChangesTest extends InStore {
  /** Each step but the first works on the entity that was loaded last. */
  private static final List<String> STEPS =
      List.of(
          "read",
          "find",
          "bind",
          "query",
          "native",
          "add",
          "save",
          "raise",
          "touch",
          "template",
          "discount",
          "supports",
          "readOnlyTemplate",
          "receipt");

  @Autowired private EntityManager entities;
  private Purchase seen;

  @Test
  void aRejectedFormIsSavedOnlyIfDiscardingIsOff() throws Exception {
    var saving = filter(client).discardUnsavedChanges(false).build();
    assertThat(rowAfter(List.of("read", "bind"), saving, false)).isEqualTo(1100);
    assertThat(rowAfter(List.of("read", "bind"), discarding(), false)).isEqualTo(100);
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "read bind",
        "read bind query",
        "read bind native",
        "read bind save",
        "read bind add",
        "read save bind",
        "read touch",
        "template",
        "read bind template",
        "discount",
        "discount raise",
        "supports",
        "readOnlyTemplate",
        "read bind receipt",
        "read bind find save",
        "listener read"
      })
  void commonHandlers(String steps) throws Exception {
    compare(List.of(steps.split(" ")));
  }

  @Test
  void generatedHandlers() throws Exception {
    Random random = new Random(93);
    int handlers = System.getenv("TENURE_TEST_SHORT") == null ? 300 : 20;
    for (int i = 0; i < handlers; i++) {
      List<String> steps = new ArrayList<>(List.of("read"));
      random.ints(4, 0, STEPS.size()).forEach(step -> steps.add(STEPS.get(step)));
      // Two loads outside any transaction return the same object, as the manual says.
      if (steps.stream().filter(List.of("find", "supports")::contains).count() < 2) {
        compare(steps);
      }
    }
  }

  private IdempotencyFilter discarding() {
    return filter(client).build();
  }

  private void compare(List<String> steps) throws Exception {
    for (boolean isOpenInView : List.of(false, true)) {
      assertThat(rowAfter(steps, discarding(), isOpenInView))
          .as("%s, open in view: %s", steps, isOpenInView)
          .isEqualTo(rowAfter(steps, filter(client).exclude(List.of("*")).build(), isOpenInView));
    }
  }

  private int rowAfter(List<String> steps, IdempotencyFilter filter, boolean isOpenInView)
      throws Exception {
    long id = purchases.add(key);
    var request = request(key + id);
    var view = new OpenEntityManagerInViewInterceptor();
    view.setEntityManagerFactory(entities.getEntityManagerFactory());
    String response =
        send(
            filter,
            request,
            lease -> {
              if (isOpenInView) {
                view.preHandle(new ServletWebRequest(request));
              }
              try {
                for (int i = 0; i < steps.size(); i++) {
                  perform(steps.get(i), id, Name.of("step" + i, key + id));
                }
              } finally {
                if (isOpenInView) {
                  view.afterCompletion(new ServletWebRequest(request), null);
                }
              }
              return "done";
            });
    assertThat(response).isEqualTo("200 done");
    return db.queryForObject("select cents from purchase where id = ?", Integer.class, id);
  }

  private static void listenTo(Purchase purchase) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            purchase.cents += 5;
          }

          @Override
          public void afterCommit() {
            assertThat(purchase.gifts).isEmpty();
          }
        });
  }

  private void perform(String step, long id, Name name) throws SQLException {
    Runnable raise = () -> entities.find(Purchase.class, id).cents++;
    var template = new TransactionTemplate(manager);
    template.setReadOnly(step.equals("readOnlyTemplate"));
    if (step.equals("supports")) {
      template.setPropagationBehavior(TransactionDefinition.PROPAGATION_SUPPORTS);
    }
    switch (step) {
      case "read" -> seen = purchases.preview(id, it -> {});
      case "find" -> seen = entities.find(Purchase.class, id);
      case "bind" -> seen.cents += 1000;
      case "query" -> entities.createQuery("select count(*) from Purchase").getResultList();
      case "native" -> entities.createNativeQuery("select count(*) from purchase").getResultList();
      case "add" -> purchases.add(key);
      case "save" -> purchases.write(() -> entities.merge(seen));
      case "raise" -> purchases.write(raise);
      case "touch" -> purchases.write(() -> seen.cents += 20);
      case "discount" -> seen = purchases.preview(id, it -> it.cents -= 10);
      case "template", "supports", "readOnlyTemplate" ->
          template.executeWithoutResult(status -> raise.run());
      case "listener" -> purchases.write(() -> listenTo(entities.find(Purchase.class, id)));
      case "receipt" ->
          Receipts.transaction(
              ManagedDataSource.forManager(manager),
              name,
              null,
              Codec.json(Integer.class),
              ReceiptOptions.defaults(),
              connection -> entities.find(Purchase.class, id).cents++);
      default -> throw new IllegalArgumentException(step);
    }
  }
}
