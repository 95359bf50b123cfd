package tenure.internal.spring;

import java.lang.reflect.Method;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.scheduling.annotation.Async;

/** Finds the Kafka listeners to which the starter cannot redeliver. Kafka is optional. */
public final class ListenerShapes {
  private static final String LISTENER = "org.springframework.kafka.annotation.KafkaListener";
  private static final String HANDLER = "org.springframework.kafka.annotation.KafkaHandler";
  private static final String SHARE_FACTORY =
      "org.springframework.kafka.config.ShareKafkaListenerContainerFactory";
  private static final String LOSES_RECORDS =
      " would lose records while a key is held or Tenure is unavailable: call Tenure.consume in it";

  private ListenerShapes() {}

  /** Whether the method is a listener whose exceptions never reach its container. */
  public static boolean isVoidAsync(Method method, Class<?> beanClass) {
    var annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
    return method.getReturnType() == void.class
        && (annotations.isPresent(LISTENER) || annotations.isPresent(HANDLER))
        && (annotations.isPresent(Async.class)
            || AnnotatedElementUtils.hasAnnotation(beanClass, Async.class));
  }

  /** Throws if the method cannot have {@code @Idempotent}. */
  public static void check(Method method, Class<?> beanClass, ConfigurableBeanFactory beans) {
    if (isVoidAsync(method, beanClass)) {
      throw new IllegalArgumentException(
          "a void @Async listener" + LOSES_RECORDS + ", or return a CompletableFuture");
    }
    boolean isShared =
        MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY).stream(LISTENER)
            .map(listener -> beans.resolveEmbeddedValue(listener.getString("containerFactory")))
            .filter(beans::containsBean)
            .map(beans::getType)
            .anyMatch(type -> type != null && type.getName().equals(SHARE_FACTORY));
    if (isShared) {
      throw new IllegalArgumentException("a share consumer" + LOSES_RECORDS);
    }
  }
}
