package tenure.internal;

import java.util.List;
import java.util.stream.Stream;
import tenure.Lease;

/** The leases whose actions run on this thread. They wait for the calls that return early on it. */
public final class Enclosing {
  private static final ThreadLocal<Enclosing> CURRENT = new ThreadLocal<>();

  private final Enclosing outer = CURRENT.get();
  private final List<Lease> leases;

  private volatile boolean hasMetHeldKey;

  private Enclosing(List<Lease> leases) {
    this.leases = leases;
  }

  /** The caller must {@link #leave} on the same thread. */
  public static Enclosing enter(List<Lease> leases) {
    Enclosing entered = new Enclosing(leases);
    CURRENT.set(entered);
    return entered;
  }

  public void leave() {
    CURRENT.set(outer);
  }

  /** A call on this thread has found its key in progress elsewhere. */
  public static void noteHeldKey() {
    all().forEach(it -> it.hasMetHeldKey = true);
  }

  public boolean hasMetHeldKey() {
    return hasMetHeldKey;
  }

  public static Stream<Lease> leases() {
    return all().flatMap(it -> it.leases.stream());
  }

  private static Stream<Enclosing> all() {
    return Stream.iterate(CURRENT.get(), it -> it != null, it -> it.outer);
  }
}
