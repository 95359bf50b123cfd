package tenure;

import java.lang.System.Logger.Level;
import tenure.internal.Time;

/** After a failure, lets one call per cooldown try the cluster, until that responds. */
final class CircuitBreaker {
  enum Pass {
    CLOSED,
    PROBE,
    OPEN
  }

  private final long cooldown;
  private boolean isOpen;
  private boolean isProbing;
  private long probeAt;
  private long fallbacks;

  CircuitBreaker(long cooldown) {
    this.cooldown = cooldown;
  }

  /** The caller of a probe must call {@link #endProbe}. */
  synchronized Pass pass() {
    if (!isOpen) {
      return Pass.CLOSED;
    }
    if (isProbing || Time.now() < probeAt) {
      return Pass.OPEN;
    }
    isProbing = true;
    return Pass.PROBE;
  }

  synchronized void failed(Pass pass, Throwable cause) {
    if (!isOpen || pass == Pass.PROBE) {
      isOpen = true;
      probeAt = Time.now() + cooldown;
      Cluster.LOG.log(
          Level.WARNING,
          "the cluster is unavailable, so calls fall back to their receipts: "
              + cause.getMessage());
    }
  }

  synchronized void endProbe() {
    isProbing = false;
  }

  synchronized void close() {
    if (isOpen) {
      Cluster.LOG.log(
          Level.INFO, "the cluster is available again, after " + fallbacks + " fallbacks");
      isOpen = false;
      fallbacks = 0;
    }
  }

  synchronized void countFallback() {
    fallbacks++;
  }
}
