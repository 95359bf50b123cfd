package tenure.spring.kafka;

import java.time.Duration;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.listener.MessageListenerContainer;
import tenure.FingerprintMismatchException;
import tenure.internal.spring.ObservedCalls;

/**
 * The listener of a failed batch, as an error handler retries it. Spring's handler counts every
 * exception of a retry, and then discards the whole batch.
 */
final class BatchRetries implements Runnable {
  private static final Log LOG = LogFactory.getLog(BatchRetries.class);

  private final Runnable listener;
  private final ConsumerRecords<?, ?> records;
  private final Consumer<?, ?> consumer;
  private final MessageListenerContainer container;
  private final Redelivery redelivery;
  private final boolean namesRecords;

  /** A failure that the handler has not seen, because a normal return ends its retries. */
  private RuntimeException withheld;

  /** Whether the latest run failed with a mismatch whose record is unknown. */
  private boolean lacksCulprit;

  /** With {@code namesRecords}, the handler understands {@link BatchListenerFailedException}. */
  BatchRetries(
      Runnable listener,
      ConsumerRecords<?, ?> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container,
      Redelivery redelivery,
      boolean namesRecords) {
    this.listener = listener;
    this.records = records;
    this.consumer = consumer;
    this.container = container;
    this.redelivery = redelivery;
    this.namesRecords = namesRecords;
  }

  /**
   * Waits here while a redelivery is due. A real one would restart the handler's count, and a batch
   * whose own failure leaves its key held would never reach the recoverer.
   */
  @Override
  public void run() {
    RuntimeException failure = invoke();
    while (Redelivery.isDue(failure) && awaitRetry(failure)) {
      failure = invoke();
    }
    if (Redelivery.isDue(failure) || failure instanceof Named) {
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

  /**
   * Runs the listener again after a fingerprint mismatch, to see which record has it. Returns the
   * failure to handle, or null if the batch has now succeeded.
   */
  Exception identify(Exception thrown) {
    lacksCulprit = unnamedMismatch(thrown) != null;
    return lacksCulprit && namesRecords ? invoke() : thrown;
  }

  /** Call it after the handler has given up, because any retry may still identify the record. */
  void logUnidentifiedMismatch() {
    if (lacksCulprit && records.count() > 1) {
      LOG.error(
          "a fingerprint mismatch has failed the whole batch "
              + records.partitions().stream().map(this::offsets).toList()
              + ", including records that may never have run. The error handler's recoverer got all"
              + " of them, and by default skips them. To fail only one record, catch its exception"
              + " in the listener, and throw BatchListenerFailedException with that record");
    }
  }

  private String offsets(TopicPartition partition) {
    var polled =
        records.records(partition).stream().mapToLong(ConsumerRecord::offset).summaryStatistics();
    return partition + "@" + polled.getMin() + ".." + polled.getMax();
  }

  private RuntimeException invoke() {
    lacksCulprit = false;
    ObservedCalls calls = ObservedCalls.start();
    try (calls) {
      listener.run();
      return null;
    } catch (RuntimeException thrown) {
      Throwable mismatch = unnamedMismatch(thrown);
      ConsumerRecord<?, ?> record =
          mismatch != null && namesRecords ? culprit(calls, mismatch) : null;
      lacksCulprit = mismatch != null && record == null;
      return record == null ? thrown : new Named(thrown, mismatch, record);
    }
  }

  private static Throwable unnamedMismatch(Throwable thrown) {
    return Redelivery.causes(thrown).noneMatch(BatchListenerFailedException.class::isInstance)
        ? Redelivery.causes(thrown)
            .filter(FingerprintMismatchException.class::isInstance)
            .findFirst()
            .orElse(null)
        : null;
  }

  /**
   * Spring commits the records before the named one. Only a replay proves that one of them is done:
   * the listener may have another order, or a transaction that has just rolled back.
   */
  private ConsumerRecord<?, ?> culprit(ObservedCalls calls, Throwable mismatch) {
    for (ConsumerRecord<?, ?> record : records) {
      if (hasPart(record, part -> calls.hasCaused(part, mismatch))) {
        return record;
      }
      if (!hasPart(record, calls::wasReplayed)) {
        break;
      }
    }
    return null;
  }

  /** Objects that the JVM may share between records identify none. */
  private static boolean hasPart(ConsumerRecord<?, ?> record, Predicate<Object> test) {
    return Stream.of(record, record.key(), record.value())
        .filter(it -> it != null && !(it instanceof Number || it instanceof Boolean))
        .filter(it -> !(it instanceof Enum<?> || "".equals(it)))
        .anyMatch(test);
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

  /** A mismatch with its record. A dead letter's headers take the group from this class. */
  private static final class Named extends ListenerExecutionFailedException {
    private static final long serialVersionUID = 1;

    Named(RuntimeException thrown, Throwable mismatch, ConsumerRecord<?, ?> record) {
      super(
          thrown.getMessage(),
          thrown instanceof ListenerExecutionFailedException failed ? failed.getGroupId() : null,
          new BatchListenerFailedException(
              "its key was used for another message", mismatch, record));
    }
  }
}
