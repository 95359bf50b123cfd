package tenure;

import java.sql.Timestamp;
import java.time.Instant;
import java.util.regex.Pattern;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.BeanProperty;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueDeserializer;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.deser.ValueDeserializerModifier;
import tools.jackson.databind.deser.std.DelegatingDeserializer;
import tools.jackson.databind.jsontype.TypeSerializer;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.ser.ValueSerializerModifier;

/**
 * Keeps the nanoseconds of a declared {@link Timestamp}, which Jackson cuts to milliseconds. One
 * that is declared as a {@code Date} or an {@code Object} is left to Jackson, because it replays as
 * that.
 */
final class SqlTimestamps {
  /** The writer's attribute with the declared type of the whole result. */
  static final Object ROOT_TYPE = new Object();

  private SqlTimestamps() {}

  static SimpleModule module() {
    SimpleModule module = new SimpleModule("tenure-timestamps");
    module.setSerializerModifier(new WriterModifier());
    module.setDeserializerModifier(new ReaderModifier());
    return module;
  }

  private static boolean isDeclared(JavaType type) {
    return type != null && (type.hasRawClass(Timestamp.class) || isDeclared(type.getContentType()));
  }

  private static final class WriterModifier extends ValueSerializerModifier {
    private static final long serialVersionUID = 1;

    @Override
    @SuppressWarnings("unchecked") // It is the serializer of this class.
    public ValueSerializer<?> modifySerializer(
        SerializationConfig config, BeanDescription.Supplier bean, ValueSerializer<?> found) {
      return bean.getBeanClass() == Timestamp.class
          ? new Writer((ValueSerializer<Timestamp>) found, null)
          : found;
    }
  }

  private static final class Writer extends ValueSerializer<Timestamp> {
    private final ValueSerializer<Timestamp> standard;
    private final BeanProperty property;

    Writer(ValueSerializer<Timestamp> standard, BeanProperty property) {
      this.standard = standard;
      this.property = property;
    }

    @Override
    public ValueSerializer<?> createContextual(
        SerializationContext context, BeanProperty declared) {
      ValueSerializer<?> formatted = standard.createContextual(context, declared);
      return formatted == standard ? new Writer(standard, declared) : formatted;
    }

    @Override
    public void serialize(Timestamp time, JsonGenerator to, SerializationContext context) {
      if (time.getNanos() % 1_000_000 != 0
          && isDeclared(
              property == null ? (JavaType) context.getAttribute(ROOT_TYPE) : property.getType())) {
        to.writeString(time.toInstant().toString());
      } else {
        standard.serialize(time, to, context);
      }
    }

    @Override
    public void serializeWithType(
        Timestamp time, JsonGenerator to, SerializationContext context, TypeSerializer types) {
      standard.serializeWithType(time, to, context, types);
    }
  }

  private static final class ReaderModifier extends ValueDeserializerModifier {
    private static final long serialVersionUID = 1;

    @Override
    public ValueDeserializer<?> modifyDeserializer(
        DeserializationConfig config, BeanDescription.Supplier bean, ValueDeserializer<?> found) {
      return bean.getBeanClass() == Timestamp.class ? new Reader(found) : found;
    }
  }

  private static final class Reader extends DelegatingDeserializer {
    private static final Pattern PRECISE = Pattern.compile("[-0-9]+T[:0-9]{8}\\.[0-9]{4,9}Z");

    Reader(ValueDeserializer<?> standard) {
      super(standard);
    }

    @Override
    protected ValueDeserializer<?> newDelegatingInstance(ValueDeserializer<?> standard) {
      return new Reader(standard);
    }

    @Override
    public Object deserialize(JsonParser from, DeserializationContext context) {
      return from.hasToken(JsonToken.VALUE_STRING) && PRECISE.matcher(from.getString()).matches()
          ? Timestamp.from(Instant.parse(from.getString()))
          : super.deserialize(from, context);
    }
  }
}
