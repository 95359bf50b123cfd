package tenure.spring;

import java.lang.reflect.Type;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.beans.factory.BeanFactory;
import tenure.Codec;
import tenure.InvalidArgumentException;
import tenure.Payload;
import tools.jackson.databind.ObjectMapper;

/**
 * Writes with the codec that a method names, and reads each result with the codec that wrote it.
 */
final class ResultCodec implements Codec<Object> {
  /** The payload attribute with the bean's name. The default codec writes none. */
  private static final String ATTRIBUTE = "spring-codec";

  private final Map<String, Codec<Object>> codecs = new ConcurrentHashMap<>();
  private final Type type;
  private final String name;
  private final BeanFactory beans;

  /** {@code name} is empty for the default codec. */
  ResultCodec(Type type, String name, BeanFactory beans) {
    this.type = type;
    this.name = name;
    this.beans = beans;
    codecs.put("", Codec.json(type));
    named(name);
  }

  @Override
  public Payload encode(Object value) {
    return value == null ? null : signed(named(name).encode(value));
  }

  @Override
  public Payload encodeChecked(Object value) {
    return value == null ? null : signed(named(name).encodeChecked(value));
  }

  @Override
  public Object forFirstCaller(Object value, Payload stored) {
    return named(name).forFirstCaller(value, stored);
  }

  private Payload signed(Payload payload) {
    if (payload == null || name.isEmpty()) {
      return payload;
    }
    Map<String, String> attributes = new HashMap<>(payload.attributes());
    attributes.put(ATTRIBUTE, name);
    return Payload.of(payload.body(), payload.type(), attributes);
  }

  @Override
  public Object decode(Payload payload) {
    Map<String, String> attributes = new HashMap<>(payload.attributes());
    String writer = Objects.requireNonNullElse(attributes.remove(ATTRIBUTE), "");
    return named(writer).decode(Payload.of(payload.body(), payload.type(), attributes));
  }

  private Codec<Object> named(String bean) {
    return codecs.computeIfAbsent(bean, this::find);
  }

  @SuppressWarnings("unchecked") // A codec of another type fails at its first result.
  private Codec<Object> find(String bean) {
    if (beans.isTypeMatch(bean, ObjectMapper.class)) {
      return Codec.json(type, beans.getBean(bean, ObjectMapper.class));
    }
    if (beans.isTypeMatch(bean, Codec.class)) {
      return beans.getBean(bean, Codec.class);
    }
    throw new InvalidArgumentException(
        "codec", "the bean " + bean + " must be a tenure.Codec or a Jackson 3 ObjectMapper");
  }
}
