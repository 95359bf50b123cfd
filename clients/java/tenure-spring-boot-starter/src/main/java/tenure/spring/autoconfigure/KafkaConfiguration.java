package tenure.spring.autoconfigure;

import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import tenure.spring.kafka.KafkaRedelivery;

@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(KafkaListenerEndpointRegistry.class)
final class KafkaConfiguration {
  @Bean
  KafkaRedelivery kafkaRedelivery(TenureProperties properties) {
    return new KafkaRedelivery(properties.kafka().pause());
  }

  /**
   * Installs redelivery after the listener containers are created and before they start, whichever
   * factory made them.
   */
  @Bean
  SmartLifecycle kafkaRedeliveryInstaller(
      KafkaRedelivery redelivery,
      ObjectProvider<KafkaListenerEndpointRegistry> registries,
      ListableBeanFactory beans) {
    return new SmartLifecycle() {
      @Override
      public void start() {
        for (KafkaListenerEndpointRegistry registry : registries) {
          for (var container : registry.getListenerContainers()) {
            if (container instanceof AbstractMessageListenerContainer<?, ?> known) {
              redelivery.applyTo(known);
            } else {
              UnprotectedListeners.warnOf(container);
            }
          }
        }
        if (registries.stream().anyMatch(it -> !it.getListenerContainerIds().isEmpty())) {
          UnprotectedListeners.warnOfAsyncMethods(beans);
        }
      }

      @Override
      public void stop() {
        // Nothing runs.
      }

      @Override
      public boolean isRunning() {
        return false;
      }

      @Override
      public int getPhase() {
        return Integer.MIN_VALUE;
      }
    };
  }
}
