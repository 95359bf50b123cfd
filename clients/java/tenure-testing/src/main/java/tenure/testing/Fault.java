package tenure.testing;

import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import tenure.Name;

/**
 * A failure to inject into requests to a test cluster, with {@link TestCluster#fault}. By default a
 * fault affects only the next request that reads or changes records. Faults are immutable: each
 * method returns a changed copy.
 *
 * <p>Each command in a batch counts as a request. Losing or delaying one command affects its whole
 * batch. No fault affects {@code holders}, or a multi-record command such as {@code acquireAll}.
 */
public final class Fault {
  final Map<String, Object> body;
  private final Map<String, Object> on;

  private Fault(Map<String, Object> fields, Map<String, Object> on) {
    this.body = with(fields, "on", on);
    this.on = on;
  }

  /**
   * Returns a fault that breaks the connection before the cluster processes the request, so the
   * request has no effect. The client retries the request.
   */
  public static Fault loseRequest() {
    return of("lose_request");
  }

  /**
   * Returns a fault that lets the cluster process the request, and then breaks the connection, so
   * the client gets no response and retries.
   */
  public static Fault loseAnswer() {
    return of("lose_answer");
  }

  /**
   * Returns a fault that makes the cluster respond to the request with the error {@code code} of
   * the HTTP API, such as {@code no_leader}. The request is processed first only if the code leaves
   * the outcome unknown, as {@code outcome_unknown} does. {@link TestCluster#fault} throws unless
   * every selected operation can get the code, so a code such as {@code lease_lost} needs {@link
   * #on(Operation)}.
   */
  public static Fault answer(String code) {
    return of(Map.of("answer", code));
  }

  /**
   * Returns a fault that delays the request by {@code by}, measured on the test cluster's clock,
   * before the cluster processes it.
   */
  public static Fault delay(Duration by) {
    return of(Map.of("delay_ms", by.toMillis()));
  }

  /**
   * Returns a fault that simulates a late duplicate on the network: the cluster processes the
   * request normally, and again after {@code time} on the test cluster's clock.
   */
  public static Fault repeatAfter(Duration time) {
    return of(Map.of("repeat_after_ms", time.toMillis()));
  }

  /**
   * Returns a fault that makes the client lose its lease: just before the request is processed,
   * another holder, {@code test-thief}, acquires the key, whether it is free or held. A completed
   * key is not changed. To test a lost lease, select {@link Operation#EXTEND} or {@link
   * Operation#COMPLETE} with {@link #on(Operation)}: an acquire only finds the key in progress.
   */
  public static Fault steal() {
    return of("steal");
  }

  /**
   * Returns a copy of the fault that affects only requests of this kind, such as {@code COMPLETE}.
   */
  public Fault on(Operation operation) {
    return matching("op", operation.name().toLowerCase(Locale.ROOT));
  }

  /** Returns a copy of the fault that affects only requests for this scope and key. */
  public Fault on(Name name) {
    return inScope(name.scope()).matching("key", name.key());
  }

  /** Returns a copy of the fault that affects only requests for keys in this scope (namespace). */
  public Fault inScope(String scope) {
    return matching("scope", scope);
  }

  /**
   * Returns a copy of the fault that lets the first {@code requests} matching requests pass
   * unaffected.
   */
  public Fault skip(int requests) {
    return new Fault(with(body, "skip", requests), on);
  }

  /**
   * Returns a copy of the fault that affects {@code requests} matching requests, instead of the
   * default of one.
   */
  public Fault times(int requests) {
    return new Fault(with(body, "times", requests), on);
  }

  /**
   * Returns a copy of the fault that affects every matching request, until {@link
   * TestCluster#clearFaults()} is called.
   */
  public Fault always() {
    return times(Integer.MAX_VALUE);
  }

  private static Fault of(Object what) {
    return new Fault(Map.of("do", what), Map.of());
  }

  private Fault matching(String field, String value) {
    return new Fault(body, with(on, field, value));
  }

  private static Map<String, Object> with(Map<String, Object> map, String field, Object value) {
    Map<String, Object> copy = new HashMap<>(map);
    copy.put(field, value);
    return Map.copyOf(copy);
  }
}
