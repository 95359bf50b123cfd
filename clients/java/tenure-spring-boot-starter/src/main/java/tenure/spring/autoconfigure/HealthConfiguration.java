package tenure.spring.autoconfigure;

import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import tenure.Tenure;

@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(HealthIndicator.class)
final class HealthConfiguration {
  @Bean
  @ConditionalOnEnabledHealthIndicator("tenure")
  @ConditionalOnMissingBean(name = "tenureHealthIndicator")
  HealthIndicator tenureHealthIndicator(Tenure client) {
    return () -> {
      var cluster = client.health();
      return (cluster.ready() ? Health.up() : Health.down())
          .withDetail("cluster", cluster.detail())
          .build();
    };
  }
}
