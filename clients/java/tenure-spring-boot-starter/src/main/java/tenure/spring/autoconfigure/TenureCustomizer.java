package tenure.spring.autoconfigure;

import tenure.TenureBuilder;

/**
 * A callback bean that customizes the auto-configured Tenure client, for settings that have no
 * property. It runs after the {@code tenure.*} properties are applied.
 */
@FunctionalInterface
public interface TenureCustomizer {
  /**
   * Changes the builder of the auto-configured Tenure client, after the {@code tenure.*} properties
   * are applied and before the client is built. Ignoring or replacing the environment discards the
   * variable {@code TENURE_CA}, but not a {@code tenure.ca} from any other source.
   */
  void customize(TenureBuilder client);
}
