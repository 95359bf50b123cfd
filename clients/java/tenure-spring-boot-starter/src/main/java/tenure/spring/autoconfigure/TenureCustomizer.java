package tenure.spring.autoconfigure;

import tenure.TenureBuilder;

/**
 * A callback bean that customizes the auto-configured Tenure client, for settings that have no
 * property. It runs after the {@code tenure.*} properties are applied. The property {@code
 * tenure.ca} reaches the builder as the variable {@code TENURE_CA}, so a customizer that calls
 * {@link TenureBuilder#ignoreEnvironment} or {@link TenureBuilder#environment} must call {@link
 * TenureBuilder#ca} itself.
 */
@FunctionalInterface
public interface TenureCustomizer {
  /**
   * Changes the builder of the auto-configured Tenure client, after the {@code tenure.*} properties
   * are applied and before the client is built. Ignoring or replacing the environment discards
   * {@code tenure.ca}, so then call {@link TenureBuilder#ca} too.
   */
  void customize(TenureBuilder client);
}
