package tenure.spring.web;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.OptionalInt;
import tools.jackson.databind.json.JsonMapper;

/**
 * An error response that the idempotency filter itself sends, such as 409 for a request that is
 * still running, in the form of RFC 9457 problem details.
 */
public final class Problem {
  /**
   * The rendered body of an error response of the idempotency filter.
   *
   * @param contentType the value of the {@code Content-Type} header
   * @param bytes the body's content
   */
  @SuppressWarnings("ArrayRecordComponent") // It is sent at once, and never compared.
  public record Body(String contentType, byte[] bytes) {
    /**
     * Creates an error body. Throws {@code IllegalArgumentException} if either argument is null, or
     * the content type is not printable ASCII.
     */
    public Body {
      if (contentType == null || !contentType.matches("[ -~]+") || bytes == null) {
        throw new IllegalArgumentException("a body needs a media type in ASCII, and bytes");
      }
    }
  }

  private final Code code;
  private final String detail;
  private final String header;
  private final OptionalInt responseStatus;
  private final boolean expired;

  Problem(Code code, String detail, OptionalInt responseStatus, boolean expired) {
    this(code, detail, responseStatus, expired, KeyField.DEFAULT_NAME);
  }

  private Problem(
      Code code, String detail, OptionalInt responseStatus, boolean expired, String header) {
    this.header = header;
    this.code = code;
    this.detail = detail;
    this.responseStatus = responseStatus;
    this.expired = expired;
  }

  /** This problem for a service whose key is in another header field. */
  Problem naming(String field) {
    return new Problem(code, detail.replace(header, field), responseStatus, expired, field);
  }

  /** Returns the HTTP status code of this error response, such as 409. */
  public int status() {
    return code.status;
  }

  /**
   * Returns the machine-readable error code, such as {@code key_missing} or {@code in_progress}.
   */
  public String code() {
    return code.text();
  }

  /** Returns a short summary for people, which is the same for all errors with this code. */
  public String title() {
    return code.title.replace(KeyField.DEFAULT_NAME, header);
  }

  /** Returns an explanation for people of what happened to this request. */
  public String detail() {
    return detail;
  }

  /** Returns whether the client should retry the request with the same idempotency key. */
  public boolean retryable() {
    return code.isRetryable();
  }

  /**
   * Returns {@code refused} if the handler did not run for this request, or {@code unknown} if it
   * ran and may have had its side effect. A handler whose receipt transaction was rolled back can
   * also give {@code refused}. The value says nothing about earlier requests with the same key.
   */
  public String outcome() {
    return code.hasRun() ? "unknown" : "refused";
  }

  /**
   * Returns the HTTP status of the original response if this error tells a retry that the first
   * request finished, but its response was not stored. Returns empty for other errors, and if that
   * status is unknown.
   */
  public OptionalInt responseStatus() {
    return responseStatus;
  }

  /**
   * Returns whether the first request's lease has expired in a scope with the manual takeover
   * policy, so that retries are refused until an operator resolves the key.
   */
  public boolean expired() {
    return expired;
  }

  /** Renders this error in the default format, {@code application/problem+json}. */
  public Body toJson() {
    Map<String, Object> members = new LinkedHashMap<>();
    members.put("type", "urn:tenure:problem:" + code());
    members.put("title", title());
    members.put("status", status());
    members.put("detail", detail);
    members.put("code", code());
    members.put("retryable", retryable());
    members.put("outcome", outcome());
    responseStatus.ifPresent(status -> members.put("response_status", status));
    if (expired) {
      members.put("expired", true);
    }
    return new Body("application/problem+json", JsonMapper.shared().writeValueAsBytes(members));
  }
}
