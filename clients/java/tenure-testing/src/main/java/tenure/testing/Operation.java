package tenure.testing;

/**
 * A type of request to the cluster, to which {@link Fault#on(Operation)} limits an injected fault.
 */
public enum Operation {
  /** A request for a key's lease, which is the first request of {@code once}. */
  ACQUIRE,
  /** A request that stores an action's result. */
  COMPLETE,
  /** A request that gives up a lease, and deletes the key's record. */
  RELEASE,
  /** A request that expires a lease at once, and leaves the key's record. */
  ABANDON,
  /** A request that renews a lease, such as a heartbeat. */
  EXTEND,
  /** A request that reads a key's record. */
  GET,
  /** A request that waits for a key's holder to finish, without acquiring the key. */
  WAIT
}
