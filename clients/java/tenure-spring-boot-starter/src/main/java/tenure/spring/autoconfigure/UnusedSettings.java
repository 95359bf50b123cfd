package tenure.spring.autoconfigure;

import java.util.List;
import java.util.Map;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.UnboundConfigurationPropertiesException;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.core.env.Environment;

/**
 * Warns of settings that have no effect: after one typo, there is no filter and duplicates run.
 * They are no error, because an application may have its own, or install the filter by profile.
 */
final class UnusedSettings implements SmartInitializingSingleton {
  private static final Log LOG = LogFactory.getLog(TenureProperties.class);

  private final Binder binder;
  private final BeanFactory beans;

  UnusedSettings(Environment environment, BeanFactory beans) {
    this.binder = Binder.get(environment);
    this.beans = beans;
  }

  @Override
  public void afterSingletonsInstantiated() {
    // A value may be the credential.
    unknown().forEach(setting -> LOG.warn(setting.getName() + " is unknown, and is ignored"));
    if (!beans.containsBean("idempotencyFilterRegistration") && hasFilterSettings()) {
      LOG.warn(
          "tenure.idempotency is ignored, so duplicate requests run: the filter needs"
              + " tenure.idempotency.service and a servlet application");
    }
  }

  /** The fallback's limits also apply to methods. */
  private boolean hasFilterSettings() {
    var given =
        binder
            .bind("tenure.idempotency", Bindable.mapOf(String.class, String.class))
            .orElse(Map.of());
    return given.keySet().stream()
        .anyMatch(name -> !name.matches("fallback\\.(timeout|limit|cooldown)"));
  }

  private List<ConfigurationProperty> unknown() {
    try {
      binder.bind(
          "tenure",
          Bindable.of(TenureProperties.class),
          new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter()));
    } catch (BindException e) {
      if (e.getCause() instanceof UnboundConfigurationPropertiesException unbound) {
        return List.copyOf(unbound.getUnboundProperties());
      }
    }
    return List.of();
  }
}
