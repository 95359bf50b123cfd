package tenure.testing;

/**
 * A type of request to the cluster, to which {@link Fault#on(Operation)} limits an injected fault.
 */
public enum Operation {
  /**
   * Limits a {@link Fault} to requests for a key's lease, such as the first request of {@code
   * once}.
   */
  ACQUIRE,
  /** Limits a {@link Fault} to requests that store an action's result. */
  COMPLETE,
  /** Limits a {@link Fault} to requests that give up a lease and delete the key's record. */
  RELEASE,
  /** Limits a {@link Fault} to requests that expire a lease at once and leave the key's record. */
  ABANDON,
  /** Limits a {@link Fault} to requests that renew a lease, such as heartbeats. */
  EXTEND,
  /** Limits a {@link Fault} to requests that read a key's record. */
  GET,
  /**
   * Limits a {@link Fault} to requests of {@code await}, which wait for a key's holder to finish
   * without acquiring the key.
   */
  WAIT
}
