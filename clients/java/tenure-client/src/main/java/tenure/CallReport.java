package tenure;

import java.time.Duration;
import java.util.Optional;

/**
 * Describes one finished call for metrics: a {@code once}, a {@code lock}, or a request of the
 * idempotency filter. A report never contains the key. Register a listener for reports with {@link
 * TenureBuilder#callListener}.
 */
public final class CallReport {
  private final String operation;
  private final String scope;
  private final String route;
  private final String outcome;
  private final boolean tookOver;
  private final Duration waitDuration;
  private final Duration actionDuration;

  CallReport(
      String operation,
      String scope,
      String route,
      String outcome,
      boolean tookOver,
      Duration waitDuration,
      Duration actionDuration) {
    this.operation = operation;
    this.scope = scope;
    this.route = route;
    this.outcome = outcome;
    this.tookOver = tookOver;
    this.waitDuration = waitDuration;
    this.actionDuration = actionDuration;
  }

  /**
   * Returns the kind of call: {@code once}, {@code lock}, {@code request} for the idempotency
   * filter, or the name that was passed to {@link Tenure#track}.
   */
  public String operation() {
    return operation;
  }

  /**
   * Returns the scope (namespace) of the call's key, or for a request the filter's service name.
   */
  public String scope() {
    return scope;
  }

  /**
   * Returns the template of a request's route, such as {@code /orders/{id}}. It is empty if the
   * template is unknown, and for other calls.
   */
  public String route() {
    return route;
  }

  /**
   * Returns how the call ended: {@code ran}, {@code replayed}, {@code in_progress}, {@code
   * key_reused}, {@code failed}, {@code lost}, {@code not_recorded}, {@code store_unreachable},
   * {@code refused} or {@code cancelled}. A request that the filter refused has the error code of
   * its response instead.
   */
  public String outcome() {
    return outcome;
  }

  /**
   * Returns whether the call took over an earlier holder's expired or abandoned lease, and then
   * started its action. False if the response to that takeover was lost, and a retry resumed the
   * lease.
   */
  public boolean tookOver() {
    return tookOver;
  }

  /**
   * Returns the time from the start of the call until its action started or, if none did, until the
   * call ended.
   */
  public Duration waitDuration() {
    return waitDuration;
  }

  /** Returns the time in the action, lock block or handler, or nothing if that never started. */
  public Optional<Duration> actionDuration() {
    return Optional.ofNullable(actionDuration);
  }
}
