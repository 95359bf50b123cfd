package tenure.spring.autoconfigure;

import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import tenure.Tenure;
import tenure.shedlock.TenureLockProvider;

@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(name = "tenure.shedlock.TenureLockProvider")
final class ShedLockConfiguration {
  @Bean
  @ConditionalOnMissingBean(LockProvider.class)
  TenureLockProvider lockProvider(Tenure client, TenureProperties properties) {
    return new TenureLockProvider(client, properties.shedlock().scope());
  }
}
