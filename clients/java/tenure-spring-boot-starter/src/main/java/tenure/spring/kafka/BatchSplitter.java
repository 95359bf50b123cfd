package tenure.spring.kafka;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.BatchListenerFailedException;
import tenure.internal.spring.Failures;

/**
 * Delivers a batch again one record at a time, after an unknown record of it has had a permanent
 * error of the client, such as a reused key. Spring would skip the whole batch.
 *
 * <p>A container without transactions commits its whole poll, whatever an interceptor returns. So
 * there, the error handler runs all records before it returns. A container with transactions
 * commits only what the interceptor returns, and polls again for each record.
 */
@SuppressWarnings("ThreadLocalUsage") // The consumers of one container share their interceptor.
final class BatchSplitter<K, V> implements BatchInterceptor<K, V> {
  /** What an error handler is retrying, or null. */
  private final ThreadLocal<ConsumerRecords<?, ?>> retried = new ThreadLocal<>();

  /** With transactions, the last offset of the failed batch in each partition. */
  private final ThreadLocal<Map<TopicPartition, Long>> splitsUntil =
      ThreadLocal.withInitial(HashMap::new);

  private final Redelivery redelivery;
  final boolean hasTransactions;
  private final boolean isPossible;

  BatchSplitter(
      Redelivery redelivery, boolean hasTransactions, boolean interceptsBeforeTransaction) {
    this.redelivery = redelivery;
    this.hasTransactions = hasTransactions;
    isPossible = !hasTransactions || interceptsBeforeTransaction;
  }

  boolean isNeeded(Throwable thrown, ConsumerRecords<?, ?> batch) {
    return isPossible
        && batch.count() > 1
        && Failures.find(thrown).isPresent()
        && !Failures.isRetryable(thrown)
        && Failures.causes(thrown).noneMatch(BatchListenerFailedException.class::isInstance);
  }

  /** Makes an error handler's {@code listener} deliver only {@code part} of its batch. */
  Runnable narrow(Runnable listener, ConsumerRecords<?, ?> part) {
    return () -> {
      retried.set(part);
      try {
        listener.run();
      } finally {
        retried.remove();
      }
    };
  }

  void splitNextPolls(ConsumerRecords<?, ?> batch, Consumer<?, ?> consumer) {
    batch.forEach(
        record -> splitsUntil.get().merge(partitionOf(record), record.offset(), Math::max));
    redelivery.rewind(batch, consumer);
  }

  @Override
  @SuppressWarnings("unchecked") // The retried part is of the same poll.
  public ConsumerRecords<K, V> intercept(ConsumerRecords<K, V> records, Consumer<K, V> consumer) {
    if (retried.get() != null) {
      return (ConsumerRecords<K, V>) retried.get();
    }
    Map<TopicPartition, Long> until = splitsUntil.get();
    if (!until.isEmpty()) {
      for (ConsumerRecord<K, V> record : records) {
        TopicPartition partition = partitionOf(record);
        if (record.offset() <= until.getOrDefault(partition, -1L)) {
          redelivery.rewind(records, consumer);
          consumer.seek(partition, record.offset() + 1);
          return batchOf(record);
        }
        until.remove(partition);
      }
    }
    return records;
  }

  @SuppressWarnings("removal") // Kafka 3 has no other constructor.
  static <K, V> ConsumerRecords<K, V> batchOf(ConsumerRecord<K, V> record) {
    return new ConsumerRecords<>(Map.of(partitionOf(record), List.of(record)));
  }

  private static TopicPartition partitionOf(ConsumerRecord<?, ?> record) {
    return new TopicPartition(record.topic(), record.partition());
  }
}
