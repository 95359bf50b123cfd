package tenure.spring.autoconfigure;

import tenure.TenureBuilder;

/** A bean that changes the client. It is called after the settings are applied. */
@FunctionalInterface
public interface TenureCustomizer {
  /** Changes the builder. */
  void customize(TenureBuilder client);
}
