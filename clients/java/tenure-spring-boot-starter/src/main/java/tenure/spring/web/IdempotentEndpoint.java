package tenure.spring.web;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Isolation;

/**
 * Overrides the settings of the {@link IdempotencyFilter} for one Spring MVC handler method, or for
 * all handlers of a controller. An annotated handler is deduplicated even outside the filter's URL
 * patterns, but not on an excluded path. An annotation on a method replaces that of its class, and
 * also turns on deduplication for PUT and DELETE. The annotation does not install the filter: set
 * {@code tenure.idempotency.service}.
 *
 * <p>An attribute that is left empty has the filter's value. String attributes may contain property
 * placeholders.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.TYPE})
public @interface IdempotentEndpoint {
  /**
   * Whether the handler's requests are deduplicated. With false, they pass through, even with a
   * key.
   */
  boolean enabled() default true;

  /**
   * Whether a request without an idempotency key gets 400 ({@code "true"}), or passes through
   * without deduplication ({@code "false"}). If empty, the filter's setting applies.
   */
  String keyRequired() default "";

  /**
   * The lease length, such as {@code 10s}: with automatic takeover, how long retries stay blocked
   * if the process crashes in this handler. The handler may run longer, because the lease is
   * renewed. If empty, the filter's setting applies.
   */
  String lease() default "";

  /**
   * How long this handler's response is stored for retries, such as {@code 7d}. A retry after that
   * time runs the handler again, unless its {@link #receipt} still exists. If empty, the filter's
   * setting applies.
   */
  String ttl() default "";

  /**
   * How long a duplicate request waits for the response of a first request that is still running,
   * such as {@code 5s}, before it gets 409. If the first request fails and frees the key, the
   * duplicate can run the handler. If empty, the filter's setting applies.
   */
  String waitUpTo() default "";

  /**
   * Whether this handler runs in one SQL transaction that also stores its response, so that its
   * writes in that transaction happen exactly once: {@code "true"} or {@code "false"}. The writes
   * are rolled back if the response is not stored, unless it is a 401. If empty, the filter's
   * setting applies.
   */
  String receipt() default "";

  /**
   * The isolation level of the SQL transaction in which this handler runs with its {@link
   * #receipt}. {@code DEFAULT} uses the filter's setting. Any other level requires a receipt.
   */
  Isolation isolation() default Isolation.DEFAULT;

  /**
   * Whether this handler still runs while the Tenure cluster is unavailable, with only its {@link
   * #receipt} row in the SQL database to prevent duplicates: {@code "true"} or {@code "false"}. If
   * empty, the filter's setting applies.
   */
  String fallback() default "";

  /**
   * Whether the response may be sent before the cluster has stored it: {@code "true"} or {@code
   * "false"}. That saves a round trip, but after a crash, a retry can run the handler again. If
   * empty, the filter's setting applies.
   */
  String returnEarly() default "";

  /**
   * How the lease ends after an exception, a 429, or a 5xx other than 504: {@code release}, {@code
   * abandon} or {@code keep}. See {@link IdempotencyFilter.Builder#onError}. If empty, the filter's
   * setting applies.
   */
  String onError() default "";
}
