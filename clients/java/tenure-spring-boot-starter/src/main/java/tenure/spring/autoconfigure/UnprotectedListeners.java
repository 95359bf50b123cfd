package tenure.spring.autoconfigure;

import java.lang.reflect.Method;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils.MethodFilter;
import tenure.internal.spring.ListenerShapes;

/** Warns of the Kafka listeners whose failures never reach an error handler of the starter. */
final class UnprotectedListeners {
  private static final Log LOG = LogFactory.getLog(UnprotectedListeners.class);

  private UnprotectedListeners() {}

  static void warnOf(MessageListenerContainer container) {
    String kind = container.getClass().getSimpleName().startsWith("Share") ? "share " : "";
    warn("the " + kind + "consumer " + container.getListenerId(), "");
  }

  static void warnOfAsyncMethods(ListableBeanFactory beans) {
    for (String name : beans.getBeanNamesForType(Object.class, false, false)) {
      try {
        warnOfAsyncMethods(beans.getType(name, false));
      } catch (RuntimeException | LinkageError unreadable) {
        // Spring never reads some beans' methods, which may name classes of an absent library.
        LOG.debug("cannot look for @Async listeners in the bean " + name, unreadable);
      }
    }
  }

  private static void warnOfAsyncMethods(Class<?> bean) {
    if (bean != null && !bean.getName().startsWith("org.springframework.")) {
      Class<?> type = ClassUtils.getUserClass(bean);
      for (Method method : asyncListeners(type)) {
        warn(
            "the void @Async listener " + ClassUtils.getQualifiedMethodName(method, type),
            ", or return a CompletableFuture");
      }
    }
  }

  private static Iterable<Method> asyncListeners(Class<?> type) {
    MethodFilter isUnprotected = method -> ListenerShapes.isVoidAsync(method, type);
    return MethodIntrospector.selectMethods(type, isUnprotected);
  }

  private static void warn(String listener, String orElse) {
    LOG.warn(
        listener
            + " gets no redelivery, so if it calls once or an @Idempotent method, it loses records"
            + " while a key is held or Tenure is unavailable: use Tenure.consume"
            + orElse);
  }
}
