package tenure.spring.web;

/**
 * A callback bean that customizes the auto-configured {@link IdempotencyFilter}, for example to set
 * how a request's user is identified. It runs after the {@code tenure.idempotency.*} properties are
 * applied.
 */
@FunctionalInterface
public interface IdempotencyFilterCustomizer {
  /**
   * Changes the builder of the auto-configured idempotency filter, after the {@code
   * tenure.idempotency.*} properties are applied and before the filter is built.
   */
  void customize(IdempotencyFilter.Builder filter);
}
