package tenure.spring.autoconfigure;

import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.PropertyMatches;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.UnboundConfigurationPropertiesException;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import tenure.InvalidArgumentException;

/** Refuses settings that have no effect: after one typo, there is no filter and duplicates run. */
final class UnusedSettings implements SmartInitializingSingleton {
  private static final Log LOG = LogFactory.getLog(TenureProperties.class);

  private final Environment environment;
  private final Binder binder;
  private final ListableBeanFactory beans;

  UnusedSettings(Environment environment, ListableBeanFactory beans) {
    this.environment = environment;
    this.binder = Binder.get(environment);
    this.beans = beans;
  }

  @Override
  public void afterSingletonsInstantiated() {
    // A value may be the credential.
    for (ConfigurationProperty setting : unknown()) {
      ConfigurationPropertyName name = setting.getName();
      if (resemblesOurs(name)) {
        throw new InvalidArgumentException(
            name.toString(),
            "is not a property of Tenure: correct its name, or move it out of the prefix tenure");
      }
      LOG.warn(name + " is unknown, and is ignored");
    }
    if (beans.containsBean("tenureWebApplication") && !hasFilter() && asksForFilter()) {
      throw new InvalidArgumentException(
          "tenure.idempotency",
          "protects nothing, because the filter needs tenure.idempotency.service and a servlet"
              + " application. To run without the starter's filter, set that property to false");
    }
  }

  /** A marker. A process without requests may share its settings with one that has them. */
  @Bean
  @ConditionalOnWebApplication
  static Object tenureWebApplication() {
    return new Object();
  }

  /** An application may have properties of its own under the prefix. */
  private static boolean resemblesOurs(ConfigurationPropertyName name) {
    String group = name.getElement(1, ConfigurationPropertyName.Form.UNIFORM);
    return Stream.of(TenureProperties.class, TenureProperties.Idempotency.class)
        .anyMatch(type -> PropertyMatches.forField(group, type).getPossibleMatches().length > 0);
  }

  /** By name, because the filter's class needs the Servlet API. */
  private boolean hasFilter() {
    return Stream.of(beans.getBeanDefinitionNames())
        .map(name -> beans.getType(name, false))
        .anyMatch(
            type -> type != null && type.getName().equals("tenure.spring.web.IdempotencyFilter"));
  }

  /** The fallback's limits also apply to methods, and false turns a feature off. */
  private boolean asksForFilter() {
    var given =
        binder
            .bind("tenure.idempotency", Bindable.mapOf(String.class, String.class))
            .orElse(Map.of());
    return !"false".equalsIgnoreCase(given.get("service"))
        && given.entrySet().stream()
            .filter(setting -> !"false".equalsIgnoreCase(setting.getValue()))
            .anyMatch(setting -> !setting.getKey().matches("fallback\\.(timeout|limit|cooldown)"));
  }

  private List<ConfigurationProperty> unknown() {
    try {
      binder.bind(
          "tenure",
          Bindable.of(TenureProperties.class),
          new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter()));
    } catch (BindException e) {
      if (e.getCause() instanceof UnboundConfigurationPropertiesException unbound) {
        // A blank value of a known property may also stay unbound.
        return unbound.getUnboundProperties().stream()
            .filter(it -> !environment.resolvePlaceholders(String.valueOf(it.getValue())).isBlank())
            .toList();
      }
    }
    return List.of();
  }
}
