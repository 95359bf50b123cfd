package tenure.spring.web;

/** A bean that gives the filter its callbacks. It is called after the settings are applied. */
@FunctionalInterface
public interface IdempotencyFilterCustomizer {
  /** Changes the builder. */
  void customize(IdempotencyFilter.Builder filter);
}
