package tenure.spring.kafka;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.adapter.AdapterUtils;
import org.springframework.kafka.listener.adapter.HandlerAdapter;
import org.springframework.kafka.listener.adapter.InvocationResult;
import org.springframework.messaging.Message;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Redelivery for a container that commits out of order. Its error handler cannot do that: Spring
 * acknowledges a failed future first, and after a seek it waits for acknowledgments that never
 * come. So the listener is called again, and the container sees one future that stays incomplete.
 */
final class AsyncRedelivery implements MethodInterceptor {
  private static final int THREADS = 4;

  private final HandlerAdapter listener;
  private final MessageListenerContainer container;
  private final Redelivery redelivery;
  private final ThreadPoolExecutor retries;

  /**
   * Done when the listener has accepted a consumer's last record. Until then the next ones queue,
   * so they keep their order, and the consumer does not wait for a timeout with each.
   */
  @SuppressWarnings("ThreadLocalUsage") // The consumers of one container share its listener.
  private final ThreadLocal<CompletableFuture<Void>> last =
      ThreadLocal.withInitial(() -> CompletableFuture.completedFuture(null));

  AsyncRedelivery(
      HandlerAdapter listener, MessageListenerContainer container, Redelivery redelivery) {
    this.listener = listener;
    this.container = container;
    this.redelivery = redelivery;
    var threads = new CustomizableThreadFactory("tenure-redelivery-");
    threads.setDaemon(true);
    retries =
        new ThreadPoolExecutor(
            THREADS, THREADS, 1, TimeUnit.MINUTES, new LinkedBlockingQueue<>(), threads);
    retries.allowCoreThreadTimeOut(true);
  }

  @Override
  public Object invoke(MethodInvocation call) throws Throwable {
    if (!call.getMethod().getName().equals("invoke")) {
      return call.proceed();
    }
    var delivery =
        new Delivery((Message<?>) call.getArguments()[0], (Object[]) call.getArguments()[1]);
    if (last.get().isDone()) {
      try {
        Object returned = listener.invoke(delivery.message, delivery.arguments);
        return delivery.follow(returned) ? delivery.forContainer() : returned;
      } catch (Exception thrown) {
        if (!Redelivery.isDue(thrown)) {
          throw thrown;
        }
        delivery.failed(thrown);
      }
    } else {
      // This resolves the KafkaHandler method for the payload, which forContainer needs.
      listener.getMethodAsString(delivery.message.getPayload());
      var unused = last.get().thenRunAsync(delivery::retry, retries);
    }
    last.set(delivery.accepted);
    return delivery.forContainer();
  }

  private static Object valueOf(Object returned) {
    return returned instanceof InvocationResult wrapped ? wrapped.result() : returned;
  }

  /** One record or batch, through all calls of the listener. */
  private final class Delivery {
    final CompletableFuture<Void> accepted = new CompletableFuture<>();
    final CompletableFuture<Object> outcome = new CompletableFuture<>();
    final Message<?> message;
    final Object[] arguments;
    volatile Future<?> running;

    Delivery(Message<?> message, Object[] arguments) {
      this.message = message;
      this.arguments = arguments;
      var unused =
          outcome.whenComplete((result, thrown) -> {
            if (outcome.isCancelled() && running != null) {
              running.cancel(true);
            }
          });
    }

    /** The result of a {@code KafkaHandler} method also names where its reply goes. */
    Object forContainer() {
      return Objects.requireNonNullElse(
          listener.getInvocationResultFor(outcome, message.getPayload()), outcome);
    }

    /** False if the listener has returned neither a future nor a Mono. */
    boolean follow(Object returned) {
      Object value = valueOf(returned);
      if (value == null || !AdapterUtils.isAsyncReply(value.getClass())) {
        return false;
      }
      CompletableFuture<?> future =
          value instanceof CompletableFuture<?> given
              ? given
              : (CompletableFuture<?>)
                  ReflectionUtils.invokeMethod(
                      ClassUtils.getMethod(value.getClass(), "toFuture"), value);
      running = future;
      var unused =
          future.whenComplete((result, thrown) -> {
            if (thrown == null) {
              outcome.complete(result);
            } else {
              failed(thrown);
            }
          });
      return true;
    }

    void failed(Throwable thrown) {
      if (Redelivery.isDue(thrown)) {
        redelivery.later(thrown, retries, this::retry);
      } else {
        outcome.completeExceptionally(thrown);
        accepted.complete(null);
      }
    }

    void retry() {
      // After a stop the record stays unacknowledged, for the next consumer.
      if (!outcome.isDone() && container.isRunning()) {
        try {
          Object returned = listener.invoke(message, arguments);
          if (!follow(returned)) {
            outcome.complete(valueOf(returned));
          }
        } catch (Throwable thrown) {
          failed(thrown);
          return;
        }
      }
      accepted.complete(null);
    }
  }
}
