package tenure.testing;

import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import tenure.Name;

/**
 * What a request meets. By default that is the next request of any kind. Each method returns a
 * changed copy.
 *
 * <p>Each command of a batch counts as a request. A lost or delayed one takes its batch along.
 */
public final class Fault {
  final Map<String, Object> body;
  private final Map<String, Object> on;

  private Fault(Map<String, Object> fields, Map<String, Object> on) {
    this.body = with(fields, "on", on);
    this.on = on;
  }

  /** The connection breaks before the request arrives. */
  public static Fault loseRequest() {
    return of("lose_request");
  }

  /** The request is carried out, and the connection breaks before its answer. */
  public static Fault loseAnswer() {
    return of("lose_answer");
  }

  /** The request gets the error with this code of the HTTP API, such as {@code no_leader}. */
  public static Fault answer(String code) {
    return of(Map.of("answer", code));
  }

  /** The request arrives late, by this much of the cluster's time. */
  public static Fault delay(Duration by) {
    return of(Map.of("delay_ms", by.toMillis()));
  }

  /** The request is carried out, and once more after this much of the cluster's time. */
  public static Fault repeatAfter(Duration time) {
    return of(Map.of("repeat_after_ms", time.toMillis()));
  }

  /** Another holder, {@code test-thief}, takes the record over before the request. */
  public static Fault steal() {
    return of("steal");
  }

  /** Limits the fault to requests of this kind. */
  public Fault on(Operation operation) {
    return matching("op", operation.name().toLowerCase(Locale.ROOT));
  }

  /** Limits the fault to requests for this record. */
  public Fault on(Name name) {
    return inScope(name.scope()).matching("key", name.key());
  }

  /** Limits the fault to requests in this scope. */
  public Fault inScope(String scope) {
    return matching("scope", scope);
  }

  /** Lets this many matching requests pass before the fault applies. */
  public Fault skip(int requests) {
    return new Fault(with(body, "skip", requests), on);
  }

  /** Applies the fault to this many matching requests: one by default. */
  public Fault times(int requests) {
    return new Fault(with(body, "times", requests), on);
  }

  /** Every matching request meets the fault, until {@link TestCluster#clearFaults()}. */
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
