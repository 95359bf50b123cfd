package tenure.spring.web;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Isolation;

/**
 * Sets the options of {@link IdempotencyFilter} for one Spring MVC handler, or for all handlers of
 * a controller. Requests to an annotated handler are deduplicated at any path. An annotation on a
 * method replaces that of its class, and also applies to PUT and DELETE.
 *
 * <p>What is left empty has the filter's value. Each text may have placeholders.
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

  /** Whether a request without a key is refused: {@code "true"} or {@code "false"}. */
  String keyRequired() default "";

  /** How long the handler is protected without a heartbeat. */
  String lease() default "";

  /** How long the response is kept. */
  String ttl() default "";

  /** How long a duplicate waits for the first response. */
  String waitUpTo() default "";

  /**
   * Whether the handler runs in a transaction whose receipt is its response: {@code "true"} or
   * {@code "false"}.
   */
  String receipt() default "";

  /** The isolation level of that transaction. */
  Isolation isolation() default Isolation.DEFAULT;

  /**
   * Whether the handler runs on its receipt alone while the cluster is unavailable: {@code "true"}
   * or {@code "false"}.
   */
  String fallback() default "";

  /**
   * Whether the response is sent {@linkplain tenure.Options#returnEarly before it is recorded}:
   * {@code "true"} or {@code "false"}.
   */
  String returnEarly() default "";
}
