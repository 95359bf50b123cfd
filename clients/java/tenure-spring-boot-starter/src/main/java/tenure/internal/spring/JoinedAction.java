package tenure.internal.spring;

import java.util.function.Consumer;

/** The transaction of an action with {@code join(true)}, which has no receipt to read back. */
public final class JoinedAction extends TransactionEnd {
  private final SilentRollback rollback;

  public JoinedAction(String scope, Consumer<Boolean> listener) {
    super(listener);
    rollback = new SilentRollback(scope);
  }

  /** Before a lock is released, whose next holder may ask for the result. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE + 1;
  }

  @Override
  public void beforeCompletion() {
    if (!isReported) {
      rollback.prepare();
    }
  }

  @Override
  public void afterCommit() {
    if (rollback.hasHappened()) {
      report(false);
    }
  }

  @Override
  public void afterCompletion(int status) {
    report(status == STATUS_COMMITTED && !rollback.hasHappened());
  }
}
