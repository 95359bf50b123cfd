package tenure.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * The manual acknowledgments among the arguments of a call. Their types are known by name, because
 * Spring for Apache Kafka is optional, and its version 3 has only the first.
 */
final class Acknowledgments {
  private static final Log LOG = LogFactory.getLog(Idempotent.class);
  private static final String KAFKA = "org.springframework.kafka.";
  private static final List<Class<?>> TYPES =
      present("support.Acknowledgment", "support.ShareAcknowledgment");
  private static final List<Class<?>> LISTENERS = present("listener.GenericMessageListener");
  private static final Set<String> NEGATIVE = Set.of("nack", "release", "reject");

  private Runnable acknowledge = () -> {};
  private volatile boolean isNegative;

  /** Replaces each acknowledgment in {@code arguments} with one that is watched. */
  Acknowledgments(Object[] arguments) {
    for (int i = 0; i < arguments.length && !TYPES.isEmpty(); i++) {
      arguments[i] = Headers.replace(watch(arguments[i]), this::watch);
    }
  }

  private static List<Class<?>> present(String... names) {
    ClassLoader loader = Acknowledgments.class.getClassLoader();
    return Stream.of(names)
        .map(KAFKA::concat)
        .filter(name -> ClassUtils.isPresent(name, loader))
        .<Class<?>>map(name -> ClassUtils.resolveClassName(name, loader))
        .toList();
  }

  /** Whether a container calls this method. It also warns of shapes that cannot be served. */
  static boolean isListener(Method method, Class<?> beanClass) {
    var annotations =
        MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY);
    boolean isListener =
        annotations.isPresent(KAFKA + "annotation.KafkaListener")
            || annotations.isPresent(KAFKA + "annotation.KafkaHandler")
            || (method.getName().equals("onMessage")
                && LISTENERS.stream().anyMatch(type -> type.isAssignableFrom(beanClass)));
    String where = "@Idempotent on " + ClassUtils.getQualifiedMethodName(method, beanClass);
    if (!isListener && Stream.of(method.getParameterTypes()).anyMatch(TYPES::contains)) {
      LOG.warn(where + ": it is not the listener, so its caller must acknowledge duplicates");
    }
    return isListener;
  }

  /** Whether the method has said that it did not process the record. */
  boolean isNegative() {
    return isNegative;
  }

  void acknowledge() {
    acknowledge.run();
  }

  private Object watch(Object argument) {
    for (Class<?> type : TYPES) {
      if (type.isInstance(argument)) {
        acknowledge =
            () -> ReflectionUtils.invokeMethod(ClassUtils.getMethod(type, "acknowledge"), argument);
        return Proxy.newProxyInstance(
            type.getClassLoader(),
            new Class<?>[] {type},
            (proxy, method, arguments) -> {
              if (NEGATIVE.contains(method.getName())) {
                isNegative = true;
              }
              return AopUtils.invokeJoinpointUsingReflection(argument, method, arguments);
            });
      }
    }
    return argument;
  }

  /** A message has its acknowledgment in a header. This class is loaded only with Kafka. */
  private static final class Headers {
    static Object replace(Object argument, UnaryOperator<Object> watch) {
      Object source =
          argument instanceof GenericMessage<?> message ? message.getHeaders() : argument;
      if (!(source instanceof MessageHeaders headers)
          || !headers.containsKey(KafkaHeaders.ACKNOWLEDGMENT)) {
        return argument;
      }
      Map<String, Object> all = new HashMap<>(headers);
      all.computeIfPresent(KafkaHeaders.ACKNOWLEDGMENT, (name, real) -> watch.apply(real));
      @SuppressWarnings("serial") // Only a subclass can keep the id and the timestamp.
      MessageHeaders copy =
          new MessageHeaders(
              all,
              Objects.requireNonNullElse(headers.getId(), MessageHeaders.ID_VALUE_NONE),
              Objects.requireNonNullElse(headers.getTimestamp(), -1L)) {};
      return argument instanceof GenericMessage<?> message
          ? new GenericMessage<>(message.getPayload(), copy)
          : copy;
    }
  }
}
