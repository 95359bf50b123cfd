package tenure.spring.web;

import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.util.Collections;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.orm.jpa.support.OpenEntityManagerInViewInterceptor;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.web.method.HandlerMethod;
import tenure.Codec;
import tenure.InvalidArgumentException;
import tenure.Lease;
import tenure.Payload;
import tenure.ReceiptOptions;
import tenure.internal.spring.Libraries;
import tenure.internal.spring.ManagedDataSource;
import tenure.internal.spring.TransactionGuard;

/**
 * The receipt of a whole request. A response is stored only if it has committed as this receipt.
 */
final class RequestReceipt {
  /** The prefix of the attributes that Spring MVC's routing sets. */
  private static final String MAPPING = "org.springframework.web.servlet.HandlerMapping.";

  private final Lease lease;
  private final Settings settings;
  private final ReceiptOptions options;
  private final HttpServletRequest request;

  /** What the database has as the receipt, or null. */
  private volatile Payload committed;

  private volatile boolean isOwn;
  private volatile boolean isOpen;

  interface Handler {
    /** Gives the success to commit, or null to roll back. */
    Payload run(BooleanSupplier isRolledBack) throws IOException, ServletException;
  }

  private static final class Rollback extends Exception {
    private static final long serialVersionUID = 1;

    Rollback() {
      super(null, null, true, false);
    }
  }

  RequestReceipt(
      Lease lease, Settings settings, ReceiptOptions options, HttpServletRequest request) {
    this.lease = lease;
    this.settings = settings;
    this.options = options;
    this.request = request;
  }

  static DataSource database(Supplier<PlatformTransactionManager> manager) {
    if (manager == null || !Libraries.HAS_JDBC) {
      throw new InvalidArgumentException("receipt", "needs spring-jdbc and a transaction manager");
    }
    return ManagedDataSource.forManager(manager.get());
  }

  /** Throws if receipts cannot work with these settings. */
  static void check(Settings settings, Warnings warnings) {
    ManagedDataSource database = ManagedDataSource.of(settings.database().get());
    if (Boolean.TRUE.equals(settings.discardUnsavedChanges())) {
      database.checkCanDiscard();
    } else if (settings.discardUnsavedChanges() == null && database.isJpa()) {
      warnings.once(
          "unsaved changes",
          "JPA entities stay managed during a request with a receipt, so its commit also writes"
              + " changes that the application never saved, such as a form that failed validation."
              + " Set tenure.idempotency.discard-unsaved-changes to true to prevent that, or to"
              + " false to disable this warning");
    }
  }

  /**
   * Warns if the handler's redirect is about to roll back its writes. A router's redirect has none.
   */
  void warnOfRedirect(int status, Warnings warnings) {
    if (status != 307 && status != 308) {
      return;
    }
    Object handler = request.getAttribute(MAPPING + "bestMatchingHandler");
    if (handler instanceof HandlerMethod || TransactionGuard.hasWriter()) {
      Object route = request.getAttribute(MAPPING + "bestMatchingPattern");
      String where = route == null ? "a handler" : "the handler of " + route;
      warnings.once(
          "redirect of " + where,
          "%s responded with %d, which asks for the request again, so its writes are rolled back. To keep them, respond with 303, or exclude the route"
              .formatted(where, status));
    }
  }

  /** Whether the handler has succeeded. 307 and 308 ask for the request again. */
  static boolean isSuccess(int status) {
    return status < 400 && status != 307 && status != 308;
  }

  /** Runs the handler in the receipt's transaction, unless the key has a receipt. */
  void run(Handler handler) throws Exception {
    Runnable endTurn = PoolQueue.enter(settings);
    try {
      transact(handler);
    } finally {
      endTurn.run();
    }
  }

  /**
   * Spring's OpenEntityManagerInViewInterceptor notes that it found the transaction's entity
   * manager.
   */
  private boolean isOpenInView() {
    return Collections.list(request.getAttributeNames()).stream()
        .anyMatch(name -> name.endsWith(OpenEntityManagerInViewInterceptor.PARTICIPATE_SUFFIX));
  }

  private void transact(Handler handler) throws Exception {
    AtomicBoolean hasRun = new AtomicBoolean();
    try {
      committed =
          lease.transaction(
              settings.database().get(),
              Codec.raw(),
              options,
              connection -> {
                hasRun.set(true);
                isOpen = true;
                Payload response;
                try {
                  response =
                      handler.run(
                          TransactionGuard.watchRequest(
                              this::isOpenInView,
                              Boolean.TRUE.equals(settings.discardUnsavedChanges())));
                } finally {
                  isOpen = false;
                }
                if (response == null) {
                  throw new Rollback();
                }
                return response;
              });
      isOwn = hasRun.get();
    } catch (Rollback asked) {
      committed = null;
    }
  }

  /**
   * Commits a refusal, whose handler has rolled back. Otherwise an earlier holder that was paused
   * could still commit its success.
   */
  void commitAlone(Payload refusal) throws Exception {
    transact(isRolledBack -> refusal);
  }

  boolean isOpen() {
    return isOpen;
  }

  Payload committed() {
    return committed;
  }

  /** Whether another holder has written the receipt. */
  boolean isAnothers() {
    return committed != null && !isOwn;
  }
}
