package tenure.spring.kafka;

import java.util.List;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.ContainerProperties.EOSMode;
import org.springframework.kafka.listener.DeliveryAttemptAware;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;

/** As {@link RedeliveringErrorHandler}, for a container that runs its listener in a transaction. */
record RedeliveringRollbackProcessor<K, V>(
    AfterRollbackProcessor<K, V> others, Redelivery redelivery, BatchSplitter<?, ?> splitter)
    implements AfterRollbackProcessor<K, V>, DeliveryAttemptAware {
  @Override
  public void process(
      List<ConsumerRecord<K, V>> records,
      Consumer<K, V> consumer,
      MessageListenerContainer container,
      Exception thrown,
      boolean recoverable,
      EOSMode mode) {
    if (Redelivery.isDue(thrown)) {
      redelivery.rewind(records, consumer);
      redelivery.pause(thrown, container);
    } else {
      others.process(records, consumer, container, thrown, recoverable, mode);
    }
  }

  @Override
  public void processBatch(
      ConsumerRecords<K, V> batch,
      List<ConsumerRecord<K, V>> records,
      Consumer<K, V> consumer,
      MessageListenerContainer container,
      Exception thrown,
      boolean recoverable,
      EOSMode mode) {
    if (Redelivery.isDue(thrown)) {
      process(records, consumer, container, thrown, recoverable, mode);
    } else if (splitter.isNeeded(thrown, batch)) {
      splitter.splitNextPolls(batch, consumer);
    } else {
      others.processBatch(batch, records, consumer, container, thrown, recoverable, mode);
    }
  }

  @Override
  public void clearThreadState() {
    others.clearThreadState();
  }

  @Override
  public boolean isProcessInTransaction() {
    return others.isProcessInTransaction();
  }

  @Override
  public int deliveryAttempt(TopicPartitionOffset offset) {
    return others instanceof DeliveryAttemptAware aware ? aware.deliveryAttempt(offset) : 0;
  }
}
