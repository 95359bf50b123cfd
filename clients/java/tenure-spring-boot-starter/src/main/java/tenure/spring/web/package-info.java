/**
 * The servlet filter for {@code Idempotency-Key}. Start at {@link
 * tenure.spring.web.IdempotencyFilter}.
 */
package tenure.spring.web;
