package tenure.spring.kafka;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.listener.ListenerUtils;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.SeekUtils;
import tenure.AlreadyCompleteException;
import tenure.FingerprintMismatchException;
import tenure.InProgressException;
import tenure.InvalidArgumentException;
import tenure.NoResultException;
import tenure.PayloadTooLargeException;
import tenure.ResultNotEncodableException;
import tenure.ResultTooLargeException;
import tenure.RetryLaterException;
import tenure.TenureException;

/** Which failures of a listener are not those of its record, and how that is delivered again. */
final class Redelivery {
  private static final Log LOG = LogFactory.getLog(Redelivery.class);
  private static final int MAX_CAUSES = 32;

  private final long pauseMs;

  Redelivery(long pauseMs) {
    this.pauseMs = pauseMs;
  }

  /**
   * True if the action is in progress, or the cluster has not answered or has refused the caller.
   */
  static boolean isDue(Throwable thrown) {
    return find(thrown).filter(error -> !isFinal(error)).isPresent();
  }

  private static boolean isFinal(Throwable error) {
    return error instanceof InvalidArgumentException
        || error instanceof FingerprintMismatchException
        || error instanceof AlreadyCompleteException
        || error instanceof NoResultException
        || error instanceof PayloadTooLargeException
        || error instanceof ResultTooLargeException
        || error instanceof ResultNotEncodableException;
  }

  private static Optional<Throwable> find(Throwable thrown) {
    return causes(thrown)
        .filter(it -> it instanceof TenureException || it instanceof RetryLaterException)
        .findFirst();
  }

  /** Begins with {@code thrown}, which may be null. */
  static Stream<Throwable> causes(Throwable thrown) {
    return Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(MAX_CAUSES);
  }

  /** Makes the next poll begin with these records. */
  void rewind(Iterable<? extends ConsumerRecord<?, ?>> records, Consumer<?, ?> consumer) {
    Map<TopicPartition, Long> first = new HashMap<>();
    records.forEach(
        one ->
            first.merge(new TopicPartition(one.topic(), one.partition()), one.offset(), Math::min));
    SeekUtils.seekPartitions(consumer, first, new LogAccessor(LOG));
  }

  /** Runs a task on {@code executor} after the pause. */
  void later(Throwable thrown, Executor executor, Runnable task) {
    log(thrown);
    CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, executor).execute(task);
  }

  private static void log(Throwable thrown) {
    Throwable found = find(thrown).orElseThrow();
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
