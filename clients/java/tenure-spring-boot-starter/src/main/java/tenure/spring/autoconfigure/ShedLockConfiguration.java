package tenure.spring.autoconfigure;

import java.lang.annotation.Annotation;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.util.ClassUtils;
import tenure.Tenure;
import tenure.shedlock.TenureLockProvider;

@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(name = "tenure.shedlock.TenureLockProvider")
final class ShedLockConfiguration {
  private static final String ENABLE =
      "net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock";

  /** Lazy, so that an application that only has the jar needs no scope. */
  @Bean
  @Lazy
  @ConditionalOnMissingBean(LockProvider.class)
  TenureLockProvider lockProvider(Tenure client, TenureProperties properties) {
    return new TenureLockProvider(client, properties.shedlock().scope());
  }

  /** ShedLock would ask for the provider only at its first job. */
  @Bean
  SmartInitializingSingleton tenureShedLockCheck(
      ListableBeanFactory beans, TenureProperties properties) {
    return () -> {
      if (properties.shedlock().scope() != null || isEnabled(beans)) {
        beans.getBeansOfType(TenureLockProvider.class);
      }
    };
  }

  private static boolean isEnabled(ListableBeanFactory beans) {
    ClassLoader loader = ShedLockConfiguration.class.getClassLoader();
    return ClassUtils.isPresent(ENABLE, loader)
        && beans.getBeanNamesForAnnotation(
                    ClassUtils.resolveClassName(ENABLE, loader).asSubclass(Annotation.class))
                .length
            > 0;
  }
}
