package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.OptionalLong;
import tenure.PayloadTooLargeException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/** A request that can be sent again: it only reads, or it carries an attempt or a token. */
public class Call {
  /** A node does not read more, and closes the connection. */
  private static final long BODY_BYTES = 8 * 1024 * 1024;

  /** A larger command shares no batch, and holds up none. */
  private static final long SHARED_BYTES = 96 * 1024;

  private final Kind kind;
  private final String path;
  private final ObjectNode body;
  private final long weight;

  /** What a request is to the lanes. */
  public enum Kind {
    ACQUIRE,
    /** A complete, release or abandon. */
    ENDING,
    HEARTBEAT,
    /** A command that no batch takes. */
    ALONE,
    READ
  }

  /** A GET if {@code body} is null. */
  public Call(Kind kind, String path, ObjectNode body) {
    this.kind = kind;
    this.path = path;
    this.body = body;
    this.weight = body == null ? 0 : Json.weigh(body);
    if (weight > BODY_BYTES) {
      throw new PayloadTooLargeException(BODY_BYTES, weight);
    }
  }

  /** Reads a record. With {@code stale}, the node answers from its own state. */
  public static Call read(String scope, String key, boolean stale) {
    String path = "/v1/scopes/" + segment(scope) + "/keys/" + segment(key);
    return new Call(Kind.READ, stale ? path + "?consistency=stale" : path, null);
  }

  private static String segment(String text) {
    return URLEncoder.encode(text, UTF_8).replace("+", "%20").replace(".", "%2E");
  }

  /** The body of one send, which may wait for {@code waitMs}. The call has {@code left}. */
  protected ObjectNode body(long waitMs, long left) {
    return body;
  }

  /** Whether the call goes on after an answer. {@code mayWait}: its wait is not over. */
  protected boolean goesOn(JsonNode answer, boolean mayWait) {
    return false;
  }

  /** Whether a send that does not wait gets its answer in spite of a cancellation. */
  protected boolean lingers() {
    return false;
  }

  /**
   * Whether {@link Overdue} may resend it. An acquire that nobody will withdraw must not be resent:
   * its first copy could take the record after its release.
   */
  protected boolean mayResendEarly() {
    return true;
  }

  /** Whether it waits for a lock or for a change of its holder, which may take for ever. */
  protected boolean isOfLock() {
    return false;
  }

  /** Whether an outage during its wait counts against the wait, and not against the timeout. */
  protected boolean waitsThroughOutage() {
    return true;
  }

  /** No node has responded for the length of the timeout, and the call keeps waiting. */
  protected void reportOutage(String obstacle) {}

  /** The lease that it extends, if any. */
  protected OptionalLong lease() {
    return OptionalLong.empty();
  }

  /** The attempt, for an unknown outcome. */
  public final String attempt() {
    return body == null || !body.has("attempt") ? null : Json.text(body, "attempt");
  }

  final Kind kind() {
    return kind;
  }

  final String path() {
    return path;
  }

  final long weight() {
    return weight;
  }

  final boolean fitsBatch() {
    return kind != Kind.ALONE && kind != Kind.READ && weight <= SHARED_BYTES;
  }

  /** The command's name in a batch. */
  final String command() {
    return path.substring("/v1/".length());
  }
}
