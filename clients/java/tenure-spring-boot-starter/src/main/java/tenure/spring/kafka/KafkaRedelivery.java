package tenure.spring.kafka;

import java.time.Duration;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import tenure.InvalidArgumentException;

/**
 * Makes a container deliver a record again for as long as its action is in progress, or the cluster
 * does not answer. Spring's default gives up after ten deliveries in a row and commits the offset,
 * which loses the record if its holder then dies. Other errors go to the container's own handler.
 *
 * <p>The starter applies this to each {@code @KafkaListener}.
 */
public final class KafkaRedelivery {
  private final Redelivery redelivery;

  /** {@code pause} is the time between two deliveries. */
  public KafkaRedelivery(Duration pause) {
    if (pause.compareTo(Duration.ofMillis(1)) < 0 || pause.compareTo(Duration.ofMinutes(1)) > 0) {
      throw new InvalidArgumentException("pause", "must be 1 ms to 1 min");
    }
    redelivery = new Redelivery(pause.toMillis());
  }

  /** Call this when the container has its error handler, and before it starts. */
  @SuppressWarnings(
      "removal") // Containers still honour the older way to name a transaction manager.
  public <K, V> void applyTo(AbstractMessageListenerContainer<K, V> container) {
    ContainerProperties properties = container.getContainerProperties();
    CommonErrorHandler handler = container.getCommonErrorHandler();
    if (properties.getKafkaAwareTransactionManager() != null
        || properties.getTransactionManager() != null) {
      container.setAfterRollbackProcessor(wrap(container.getAfterRollbackProcessor()));
    } else if (handler == null) {
      handler = new DefaultErrorHandler();
    }
    if (handler != null && !(handler instanceof RedeliveringErrorHandler)) {
      container.setCommonErrorHandler(new RedeliveringErrorHandler(handler, redelivery));
    }
  }

  private <K, V> AfterRollbackProcessor<K, V> wrap(AfterRollbackProcessor<K, V> processor) {
    return processor instanceof RedeliveringRollbackProcessor
        ? processor
        : new RedeliveringRollbackProcessor<>(processor, redelivery);
  }
}
