package tenure.spring.kafka;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.listener.ListenerUtils;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.SeekUtils;
import tenure.InProgressException;
import tenure.RetryLaterException;
import tenure.internal.spring.Failures;

/** Which failures of a listener are not those of its record, and how that is delivered again. */
final class Redelivery {
  private static final Log LOG = LogFactory.getLog(Redelivery.class);

  private final long pauseMs;

  Redelivery(long pauseMs) {
    this.pauseMs = pauseMs;
  }

  static boolean isDue(Throwable thrown) {
    return Failures.isRetryable(thrown);
  }

  /** Makes the next poll begin with these records. */
  void rewind(Iterable<? extends ConsumerRecord<?, ?>> records, Consumer<?, ?> consumer) {
    Map<TopicPartition, Long> first = new HashMap<>();
    records.forEach(one ->
        first.merge(new TopicPartition(one.topic(), one.partition()), one.offset(), Math::min));
    SeekUtils.seekPartitions(consumer, first, new LogAccessor(LOG));
  }

  /** Runs a task on {@code executor} after the pause. */
  void later(Throwable thrown, Executor executor, Runnable task) {
    log(thrown);
    CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, executor).execute(task);
  }

  private static void log(Throwable thrown) {
    Throwable found = Failures.find(thrown).orElseThrow();
    Throwable error = found instanceof RetryLaterException ? found.getCause() : found;
    String message = "a record will be delivered again: " + error.getMessage();
    if (error instanceof InProgressException held && !held.inProgress().expired()) {
      LOG.debug(message);
    } else {
      LOG.warn(message);
    }
  }

  void pause(Exception thrown, MessageListenerContainer container) {
    log(thrown);
    try {
      ListenerUtils.stoppableSleep(container, pauseMs);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }
}
