package tenure.spring.kafka;

import java.time.Duration;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.springframework.kafka.listener.MessageListenerContainer;

/**
 * The listener of a failed batch, as an error handler retries it. Spring's handler counts every
 * exception of a retry, and then discards the whole batch.
 */
final class BatchRetries implements Runnable {
  private final Runnable listener;
  private final ConsumerRecords<?, ?> records;
  private final Consumer<?, ?> consumer;
  private final MessageListenerContainer container;
  private final Redelivery redelivery;
  private final BatchSplitter<?, ?> splitter;

  /** A failure that the handler has not seen, because a normal return ends its retries. */
  private RuntimeException withheld;

  BatchRetries(
      Runnable listener,
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Redelivery redelivery,
      BatchSplitter<?, ?> splitter) {
    this.listener = listener;
    this.records = records;
    this.consumer = consumer;
    this.container = container;
    this.redelivery = redelivery;
    this.splitter = splitter;
  }

  /**
   * Waits here while a redelivery is due. A real one would restart the handler's count, and a batch
   * whose own failure leaves its key held would never reach the recoverer.
   */
  @Override
  public void run() {
    RuntimeException failure = invoke(listener);
    while (Redelivery.isDue(failure) && awaitRetry(failure)) {
      failure = invoke(listener);
    }
    if (Redelivery.isDue(failure) || splitter.isNeeded(failure, records)) {
      withheld = failure;
    } else if (failure != null) {
      throw failure;
    }
  }

  /** Returns null if no failure is left to handle. */
  RuntimeException takeWithheld() {
    RuntimeException failure = withheld;
    withheld = null;
    return failure;
  }

  /** Runs the listener once, and returns its failure or null. */
  static RuntimeException invoke(Runnable listener) {
    try {
      listener.run();
      return null;
    } catch (RuntimeException thrown) {
      return thrown;
    }
  }

  /** Pauses, and keeps the consumer in its group. False if the batch must be polled again. */
  private boolean awaitRetry(RuntimeException failure) {
    if (!mayStay()) {
      return false;
    }
    redelivery.pause(failure, container);
    try {
      ConsumerRecords<?, ?> ofNewPartitions = consumer.poll(Duration.ZERO);
      redelivery.rewind(ofNewPartitions, consumer);
      return mayStay();
    } catch (WakeupException stopping) {
      return false;
    }
  }

  /** Spring's handler pauses the consumer for its retries. An application's own may not. */
  private boolean mayStay() {
    Set<TopicPartition> assigned = consumer.assignment();
    return container.isRunning()
        && !container.isPauseRequested()
        && !Thread.currentThread().isInterrupted()
        && records.partitions().stream().noneMatch(container::isPartitionPauseRequested)
        && assigned.containsAll(records.partitions())
        && consumer.paused().containsAll(assigned);
  }
}
