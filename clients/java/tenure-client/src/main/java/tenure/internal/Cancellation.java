package tenure.internal;

/** Ends a call early. The call has one step at a time, which says how it is stopped. */
public final class Cancellation {
  private boolean isCancelled;
  private Runnable stop = () -> {};

  public void cancel() {
    Runnable now;
    synchronized (this) {
      isCancelled = true;
      now = stop;
    }
    now.run();
  }

  public synchronized boolean isCancelled() {
    return isCancelled;
  }

  /** Replaces what an earlier step has set. It runs at once if the call is cancelled already. */
  public void onCancel(Runnable next) {
    synchronized (this) {
      stop = next;
      if (!isCancelled) {
        return;
      }
    }
    next.run();
  }
}
