package tenure.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Isolation;

/**
 * Runs a bean's method once for each key. A duplicate gets the first result, or an {@link
 * tenure.InProgressException} while the first call runs.
 *
 * <p>Inside a transaction the result is recorded after the commit, and after a rollback the next
 * call sees {@code mayHaveRun()}. The method finds its lease in {@link CurrentLease}. As with
 * {@code @Transactional}, only calls from other beans are intercepted.
 *
 * <p>The scope and the durations may have placeholders, such as <code>${mail.ttl}</code>.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Idempotent {
  /** The kind of action, such as {@code mail}. */
  String scope();

  /**
   * A SpEL expression over the arguments, such as {@code #order.id}: text, an integer or a UUID.
   *
   * <p>A null part is an error. For an optional part, write {@code (#id == null ? 'null' : #id)}.
   */
  String key();

  /** A SpEL expression for what the call asks. A duplicate with another value is refused. */
  String fingerprint() default "";

  /** How long the call is protected without a heartbeat: {@code 30s}. */
  String lease() default "";

  /** How long the result is kept: {@code 24h}. */
  String ttl() default "";

  /** How long a duplicate waits for the first call: not at all. */
  String waitUpTo() default "";

  /**
   * The name of a bean that encodes the result: a {@link tenure.Codec} or a Jackson 3 {@code
   * ObjectMapper}. A stored result is read by the codec that wrote it.
   *
   * <p>Keep a replaced bean for one TTL. Boot 4's own mapper is {@code jacksonJsonMapper}.
   */
  String codec() default "";

  /**
   * Whether the result commits in the SQL database together with the method's writes, so that they
   * happen exactly once. The method joins the current transaction, or gets a new one. Any exception
   * rolls its writes back.
   *
   * @see tenure.Receipts
   */
  boolean receipt() default false;

  /**
   * Whether the method runs {@linkplain tenure.ReceiptFallback on its receipt alone} while the
   * cluster is unavailable.
   */
  boolean fallback() default false;

  /** The name or qualifier of the receipt's transaction manager, if that is not the primary one. */
  String transactionManager() default "";

  /**
   * The isolation level of the receipt's transaction. A {@code @Transactional} method that needs a
   * higher level than the transaction has is refused.
   */
  Isolation isolation() default Isolation.DEFAULT;

  /**
   * Whether the call may {@linkplain tenure.Options#returnEarly return before its result is
   * recorded}. It is ignored in a transaction that the method joins, including that of its own
   * {@code @Transactional}.
   */
  boolean returnEarly() default false;
}
