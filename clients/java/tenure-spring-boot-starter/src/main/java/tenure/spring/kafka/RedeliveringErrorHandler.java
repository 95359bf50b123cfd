package tenure.spring.kafka;

import java.util.ArrayDeque;
import java.util.Collection;
import java.util.List;
import java.util.Queue;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.KafkaException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;

/**
 * Takes the failures for which a {@link Redelivery} is due, and leaves the others to the
 * container's handler.
 */
record RedeliveringErrorHandler(
    CommonErrorHandler others, Redelivery redelivery, BatchSplitter<?, ?> splitter)
    implements CommonErrorHandler {
  @Override
  public boolean handleOne(
      Exception thrown,
      ConsumerRecord<?, ?> record,
      Consumer<?, ?> consumer,
      MessageListenerContainer container) {
    if (!Redelivery.isDue(thrown)) {
      return others.handleOne(thrown, record, consumer, container);
    }
    redelivery.pause(thrown, container);
    return false;
  }

  @Override
  public void handleRemaining(
      Exception thrown,
      List<ConsumerRecord<?, ?>> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container) {
    redeliverIfDue(thrown, records, consumer, container);
    others.handleRemaining(thrown, records, consumer, container);
  }

  @Override
  public void handleBatch(
      Exception thrown,
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Runnable listener) {
    handleFailures(
        thrown,
        records,
        consumer,
        container,
        listener,
        (failure, part, retries) -> {
          others.handleBatch(failure, part, consumer, container, retries);
          return ConsumerRecords.empty();
        });
  }

  @Override
  public <K, V> ConsumerRecords<K, V> handleBatchAndReturnRemaining(
      Exception thrown,
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Runnable listener) {
    return handleFailures(
        thrown,
        records,
        consumer,
        container,
        listener,
        (failure, part, retries) ->
            others.handleBatchAndReturnRemaining(failure, part, consumer, container, retries));
  }

  /** One of the two methods with which {@link #others} handles a batch. */
  private interface BatchHandler<K, V> {
    ConsumerRecords<K, V> handle(
        Exception failure, ConsumerRecords<?, ?> records, Runnable retries);
  }

  /** Handles a batch's first failure, and those that its retries withhold from {@code handler}. */
  private <K, V> ConsumerRecords<K, V> handleFailures(
      Exception thrown,
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Runnable listener,
      BatchHandler<K, V> handler) {
    var retries = new BatchRetries(listener, records, consumer, container, redelivery, splitter);
    ConsumerRecords<K, V> remaining = ConsumerRecords.empty();
    for (Exception failure = thrown; failure != null; failure = retries.takeWithheld()) {
      redeliverIfDue(failure, records, consumer, container);
      if (splitter.isNeeded(failure, records)) {
        if (splitter.hasTransactions) {
          // The batch is split after the rollback.
          throw offsetStays(failure);
        }
        runOneByOne(records, consumer, container, listener, handler);
        return ConsumerRecords.empty();
      }
      remaining = handler.handle(failure, records, retries);
    }
    return remaining;
  }

  /** Returns only if each record has succeeded, or was recovered. */
  private void runOneByOne(
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Runnable listener,
      BatchHandler<?, ?> handler) {
    Queue<ConsumerRecord<?, ?>> left = new ArrayDeque<>();
    records.forEach(left::add);
    try {
      for (; !left.isEmpty(); left.remove()) {
        ConsumerRecords<?, ?> one = BatchSplitter.batchOf(left.element());
        Runnable ofOne = splitter.narrow(listener, one);
        Exception failure = BatchRetries.invoke(ofOne);
        if (!handleFailures(failure, one, consumer, container, ofOne, handler).isEmpty()) {
          throw offsetStays(failure);
        }
      }
    } finally {
      redelivery.rewind(left, consumer);
    }
  }

  private static KafkaException offsetStays(Exception cause) {
    return new KafkaException("the offset stays", KafkaException.Level.DEBUG, cause);
  }

  /**
   * Rewinds and pauses if redelivery is due. This method then throws, because the container commits
   * the offsets when a handler returns.
   */
  private void redeliverIfDue(
      Exception thrown,
      Iterable<? extends ConsumerRecord<?, ?>> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container) {
    if (Redelivery.isDue(thrown)) {
      redelivery.rewind(records, consumer);
      redelivery.pause(thrown, container);
      throw offsetStays(thrown);
    }
  }

  @Override
  public void handleOtherException(
      Exception thrown,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      boolean isBatch) {
    others.handleOtherException(thrown, consumer, container, isBatch);
  }

  @Override
  public boolean seeksAfterHandling() {
    return others.seeksAfterHandling();
  }

  @Override
  public boolean deliveryAttemptHeader() {
    return others.deliveryAttemptHeader();
  }

  @Override
  public int deliveryAttempt(TopicPartitionOffset offset) {
    return others.deliveryAttempt(offset);
  }

  @Override
  public void clearThreadState() {
    others.clearThreadState();
  }

  /** Spring for Apache Kafka 3 never calls this. */
  @Override
  public void clearThreadStateFor(Collection<TopicPartition> partitions) {
    others.clearThreadStateFor(partitions);
  }

  @Override
  public boolean isAckAfterHandle() {
    return others.isAckAfterHandle();
  }

  @Override
  public void setAckAfterHandle(boolean ack) {
    others.setAckAfterHandle(ack);
  }

  @Override
  public void onPartitionsAssigned(
      Consumer<?, ?> consumer, Collection<TopicPartition> partitions, Runnable publishPause) {
    others.onPartitionsAssigned(consumer, partitions, publishPause);
  }
}
