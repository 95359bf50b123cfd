package tenure;

import java.time.Duration;

/**
 * An event for metrics, such as a replayed duplicate, which the client sends to each {@link
 * TenureBuilder#listener}. Low-level commands, such as {@link Tenure#acquire}, cause no events.
 *
 * @param kind what happened
 * @param scope the scope (namespace) of the key concerned
 * @param waited for {@link Kind#WAITED}, how long the acquire took; otherwise zero
 */
public record Event(Kind kind, String scope, Duration waited) {
  /** The type of a metrics {@link Event}. One call can cause several events. */
  public enum Kind {
    /**
     * An action ran, and the cluster has completed its key, with a result, a placeholder or no
     * payload.
     */
    RAN,
    /** A duplicate call found its key completed, and did not run the action. */
    REPLAYED,
    /** A caller acquired a key whose previous holder's lease had expired or been abandoned. */
    TOOK_OVER,
    /**
     * A holder lost its lease or lock before it had finished. The event is sent when the holder
     * ends the lease.
     */
    LOST,
    /**
     * An acquire that was allowed to wait for another holder has got its response, whether or not
     * it had to wait. {@link Event#waited} has the time that it took.
     */
    WAITED
  }
}
