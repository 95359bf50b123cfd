package tenure;

/** Interrupts one piece of a thread's work, and leaves no interrupt behind. */
final class Interrupter {
  private final Thread thread;
  private boolean hasEnded;
  private boolean hasInterrupted;

  /** With null, nothing is interrupted. */
  Interrupter(Thread thread) {
    this.thread = thread;
  }

  synchronized void interrupt() {
    if (!hasEnded && !hasInterrupted && thread != null && !thread.isInterrupted()) {
      hasInterrupted = true;
      thread.interrupt();
    }
  }

  /** The thread calls this after the work. True if this has interrupted it. */
  synchronized boolean end() {
    hasEnded = true;
    if (hasInterrupted) {
      Thread.interrupted();
    }
    return hasInterrupted;
  }
}
