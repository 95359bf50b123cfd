package tenure.spring.kafka;

import java.time.Duration;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CompositeBatchInterceptor;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.DelegatingMessageListener;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.listener.ManualAckListenerErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.adapter.HandlerAdapter;
import org.springframework.kafka.listener.adapter.MessagingMessageListenerAdapter;
import tenure.InvalidArgumentException;

/**
 * Makes a Kafka listener container redeliver a record without limit while another consumer holds
 * its idempotency key, or the Tenure cluster is unreachable. Spring's default would commit the
 * offset after ten tries, which loses the record if that consumer then dies. Other Tenure errors
 * that a retry may fix, such as a lost lease or a denied permission, are redelivered too. All other
 * errors still go to the container's own error handler.
 *
 * <p>The starter applies this to each {@code @KafkaListener} that exists at startup, except share
 * consumers. A listener that returns a future or a {@code Mono}, or has {@code asyncAcks}, is
 * protected only if it is a {@code @KafkaListener} without a container transaction. An
 * {@code @Async} listener that returns {@code void} is not protected.
 *
 * <p>In a listener that returns a future or a {@code Mono}, or has {@code asyncAcks}, avoid {@code
 * Consumer} arguments and container transactions, because retries run on another thread.
 *
 * <p>With a {@code KafkaTransactionManager}, set its transaction synchronization to {@code
 * SYNCHRONIZATION_ON_ACTUAL_TRANSACTION}. Otherwise the starter cannot see commits, and refuses to
 * run the method.
 *
 * <p>A listener that sends replies sends none for a duplicate whose stored result is unreadable.
 *
 * <p>A {@link tenure.RetryLaterException} from {@code consume} also causes a redelivery.
 *
 * <p>If a batch listener throws a permanent error of the client, such as a fingerprint mismatch,
 * and names no record, the batch is delivered again one record at a time, so that only that record
 * fails. With container transactions, this needs {@code interceptBeforeTx}, which is on by default.
 */
public final class KafkaRedelivery {
  private static final Log LOG = LogFactory.getLog(KafkaRedelivery.class);

  private final Redelivery redelivery;

  /**
   * Creates the redelivery policy. {@code pause} is the delay, from 1 millisecond to 1 minute,
   * before a Kafka record is delivered again while its key is held or the cluster is unreachable.
   */
  public KafkaRedelivery(Duration pause) {
    if (pause.compareTo(Duration.ofMillis(1)) < 0 || pause.compareTo(Duration.ofMinutes(1)) > 0) {
      throw new InvalidArgumentException("pause", "must be 1 ms to 1 min");
    }
    redelivery = new Redelivery(pause.toMillis());
  }

  /**
   * Makes a listener container that you created yourself redeliver a record while another consumer
   * holds its key, or the cluster is unreachable. Call this method after you set the container's
   * error handler and batch interceptor, and before you start the container.
   */
  @SuppressWarnings(
      "removal") // Containers still honour the older way to name a transaction manager.
  public <K, V> void applyTo(AbstractMessageListenerContainer<K, V> container) {
    ContainerProperties properties = container.getContainerProperties();
    CommonErrorHandler handler = container.getCommonErrorHandler();
    boolean isTransactional =
        properties.getKafkaAwareTransactionManager() != null
            || properties.getTransactionManager() != null;
    boolean hasErrorHandler =
        handler == null ? isTransactional : handler instanceof RedeliveringErrorHandler;
    boolean hasProcessor =
        !isTransactional
            || container.getAfterRollbackProcessor() instanceof RedeliveringRollbackProcessor;
    if (hasErrorHandler && hasProcessor) {
      return;
    }
    applyToListener(container, isTransactional);
    BatchSplitter<K, V> splitter = addSplitter(container, isTransactional);
    if (!hasProcessor) {
      container.setAfterRollbackProcessor(
          new RedeliveringRollbackProcessor<>(
              container.getAfterRollbackProcessor(), redelivery, splitter));
    }
    if (!hasErrorHandler) {
      CommonErrorHandler others = handler == null ? new DefaultErrorHandler() : handler;
      container.setCommonErrorHandler(new RedeliveringErrorHandler(others, redelivery, splitter));
    }
  }

  @SuppressWarnings("unchecked")
  private <K, V> BatchSplitter<K, V> addSplitter(
      AbstractMessageListenerContainer<K, V> container, boolean isTransactional) {
    // One getter is protected, and in Spring for Apache Kafka 3 both are.
    var fields = new DirectFieldAccessor(container);
    var own = (BatchInterceptor<K, V>) fields.getPropertyValue("batchInterceptor");
    boolean isEarly = Boolean.TRUE.equals(fields.getPropertyValue("interceptBeforeTx"));
    var splitter = new BatchSplitter<K, V>(redelivery, isTransactional, isEarly);
    if (own == null) {
      container.setBatchInterceptor(splitter);
    } else if (isTransactional) {
      // If the application's interceptor drops what it gets, the container commits the whole poll.
      container.setBatchInterceptor(new CompositeBatchInterceptor<>(own, splitter));
    } else {
      container.setBatchInterceptor(new CompositeBatchInterceptor<>(splitter, own));
    }
    return splitter;
  }

  /** Takes the failures that never reach the container's error handler, or reach it too late. */
  private void applyToListener(MessageListenerContainer container, boolean isTransactional) {
    boolean isAsync = container.getContainerProperties().isAsyncAcks();
    if (unwrap(container.getContainerProperties().getMessageListener())
        instanceof MessagingMessageListenerAdapter<?, ?> adapter) {
      // The adapter has no getters for these.
      var fields = new DirectFieldAccessor(adapter);
      if (fields.getPropertyValue("errorHandler") instanceof KafkaListenerErrorHandler own) {
        fields.setPropertyValue("errorHandler", wrap(own));
      }
      if (fields.getPropertyValue("handlerMethod") instanceof HandlerAdapter listener) {
        isAsync |= listener.isAsyncReplies();
        if (isAsync && !isTransactional) {
          ProxyFactory proxy = new ProxyFactory(listener);
          proxy.addAdvice(new AsyncRedelivery(listener, container, redelivery));
          adapter.setHandlerMethod((HandlerAdapter) proxy.getProxy());
          return;
        }
      }
    }
    if (isAsync) {
      LOG.warn(
          "the container "
              + container.getListenerId()
              + " commits out of order, and may skip records or stall while Tenure is unavailable:"
              + " use a @KafkaListener without a container transaction");
    }
  }

  private static Object unwrap(Object listener) {
    Object inner =
        listener instanceof DelegatingMessageListener<?> outer
            ? outer.getDelegate()
            : AopProxyUtils.getSingletonTarget(listener);
    return inner == null ? listener : unwrap(inner);
  }

  private static ManualAckListenerErrorHandler wrap(KafkaListenerErrorHandler others) {
    return (message, thrown, consumer, acknowledgment) -> {
      if (Redelivery.isDue(thrown)) {
        throw thrown;
      }
      return others.handleError(message, thrown, consumer, acknowledgment);
    };
  }
}
