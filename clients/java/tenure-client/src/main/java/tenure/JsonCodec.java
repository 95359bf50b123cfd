package tenure;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import com.fasterxml.jackson.annotation.JsonFormat;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.json.JsonFactory;
import tools.jackson.core.util.JsonGeneratorDelegate;
import tools.jackson.core.util.JsonParserDelegate;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.SerializationConfig;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.SerializationFeature;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.cfg.CoercionAction;
import tools.jackson.databind.cfg.CoercionInputShape;
import tools.jackson.databind.cfg.DateTimeFeature;
import tools.jackson.databind.cfg.EnumFeature;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;
import tools.jackson.databind.ser.ValueSerializerModifier;
import tools.jackson.databind.ser.bean.BeanSerializerBase;
import tools.jackson.databind.type.LogicalType;
import tools.jackson.databind.util.ClassUtil;

/** Results as JSON. */
final class JsonCodec<T> implements Codec<T> {
  /** Gives the same value back, or fails. Fingerprints hash its output, so that must not change. */
  static final JsonMapper STRICT = strict().build();

  static final JsonMapper RESULTS = strict().addModule(SqlTimestamps.module()).build();

  private static final Set<Class<?>> PLAIN_CONTAINERS =
      Set.of(Map.class, HashMap.class, LinkedHashMap.class, List.class, ArrayList.class);

  private final ObjectMapper mapper;
  private final JavaType type;

  /** Null with the application's own mapper, which may do anything. */
  private final PlainForm form;

  JsonCodec(Type type, ObjectMapper mapper) {
    this.mapper = requireNonNull(mapper, "mapper");
    this.type = mapper.constructType(type == void.class ? Void.class : type);
    this.form = mapper == RESULTS ? PlainForm.of(this.type) : null;
  }

  @Override
  public Payload encode(T value) {
    return value == null ? null : payloadOf(writerFor(value).writeValueAsBytes(value));
  }

  @Override
  public Payload encodeChecked(T value) {
    if (value == null) {
      return null;
    }
    ObjectWriter writer = writerFor(value);
    byte[] json = writer.writeValueAsBytes(value);
    if (form == null || !form.readsBack(value)) {
      ReadBack.check(writer, value, json, ReadBackException.decode(() -> read(json)));
    }
    return payloadOf(json);
  }

  /**
   * A value is written as what it is, so that a subclass loses no field. Its elements and type
   * arguments need their declared types, which may ask for a type id.
   */
  private ObjectWriter writerFor(T value) {
    ObjectWriter writer = mapper.writer().withAttribute(SqlTimestamps.ROOT_TYPE, type);
    if (type.isContainerType() || type.isReferenceType()) {
      return writer.forType(type);
    }
    return type.hasGenericTypes() && type.getRawClass().isInstance(value)
        ? writer.forType(
            mapper.getTypeFactory().constructSpecializedType(type, value.getClass(), true))
        : writer;
  }

  private static Payload payloadOf(byte[] json) {
    return Payload.of(json, "application/json", Map.of());
  }

  @Override
  public T decode(Payload payload) {
    return read(payload.body());
  }

  @Override
  public T forFirstCaller(T value, Payload stored) {
    try {
      return stored == null || stored.isMark() || !isUntyped(type) ? value : decode(stored);
    } catch (RuntimeException undecodable) {
      // The action has had its effect, and the round-trip check has reported this.
      return value;
    }
  }

  private static boolean isUntyped(JavaType type) {
    return PLAIN_CONTAINERS.contains(type.getRawClass())
        && (type.getContentType().isJavaLangObject() || isUntyped(type.getContentType()));
  }

  private T read(byte[] json) {
    try (JsonParser from = new Exact(mapper.createParser(json))) {
      return mapper.readValue(from, type);
    }
  }

  private static JsonMapper.Builder strict() {
    SimpleModule exact = new SimpleModule("tenure");
    List.of(
            AutoCloseable.class,
            Iterator.class,
            Enumeration.class,
            Future.class,
            CompletionStage.class)
        .forEach(live -> exact.addSerializer(live, new Live()));
    exact.setSerializerModifier(new NoHiddenState());
    return JsonMapper.builder(
            JsonFactory.builder().addDecorator((factory, to) -> new Finite(to)).build())
        .addModule(exact)
        // Getters may show only a part of an object's state.
        .changeDefaultVisibility(seen ->
            seen.withFieldVisibility(Visibility.ANY)
                .withGetterVisibility(Visibility.NONE)
                .withIsGetterVisibility(Visibility.NONE)
                .withSetterVisibility(Visibility.NONE))
        .enable(MapperFeature.ALLOW_FINAL_FIELDS_AS_MUTATORS)
        .disable(MapperFeature.SORT_PROPERTIES_ALPHABETICALLY)
        .enable(SerializationFeature.FAIL_ON_EMPTY_BEANS)
        .enable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .disable(DateTimeFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .enable(DateTimeFeature.WRITE_DATES_WITH_ZONE_ID)
        .disable(EnumFeature.READ_ENUMS_USING_TO_STRING, EnumFeature.WRITE_ENUMS_USING_TO_STRING)
        .enable(EnumFeature.FAIL_ON_NUMBERS_FOR_ENUMS)
        .withConfigOverride(
            BigDecimal.class,
            it -> it.setFormat(JsonFormat.Value.forShape(JsonFormat.Shape.STRING)))
        .withCoercionConfigDefaults(
            it -> it.setCoercion(CoercionInputShape.EmptyString, CoercionAction.Fail))
        .withCoercionConfig(
            LogicalType.Integer,
            it -> it.setCoercion(CoercionInputShape.String, CoercionAction.Fail))
        .withCoercionConfig(
            LogicalType.Boolean,
            it ->
                it.setCoercion(CoercionInputShape.String, CoercionAction.Fail)
                    .setCoercion(CoercionInputShape.Integer, CoercionAction.Fail))
        .withCoercionConfig(
            LogicalType.Textual,
            it ->
                it.setCoercion(CoercionInputShape.Integer, CoercionAction.Fail)
                    .setCoercion(CoercionInputShape.Float, CoercionAction.Fail)
                    .setCoercion(CoercionInputShape.Boolean, CoercionAction.Fail));
  }

  /** Refuses a stream or a future. Writing it would use it up, or store something else. */
  private static final class Live extends ValueSerializer<Object> {
    @Override
    public void serialize(Object value, JsonGenerator to, SerializationContext context) {
      throw new IllegalArgumentException(
          "a " + value.getClass().getName() + " is not a JSON value");
    }
  }

  /** Jackson sees no fields in a lambda or in a class of the JDK, and would lose them. */
  private static final class NoHiddenState extends ValueSerializerModifier {
    private static final long serialVersionUID = 1;

    @Override
    public ValueSerializer<?> modifySerializer(
        SerializationConfig config, BeanDescription.Supplier bean, ValueSerializer<?> found) {
      Class<?> type = bean.getBeanClass();
      boolean isHidden = type.isSynthetic() || ClassUtil.isJDKClass(type);
      return isHidden && found instanceof BeanSerializerBase ? new Live() : found;
    }
  }

  /** Refuses a number that a double or a float cannot hold. */
  private static final class Exact extends JsonParserDelegate {
    Exact(JsonParser from) {
      super(from);
    }

    @Override
    public double getDoubleValue() {
      return checked(super.getDoubleValue());
    }

    @Override
    public float getFloatValue() {
      return (float) checked(super.getFloatValue());
    }

    private double checked(double number) {
      boolean isInteger = currentToken() == JsonToken.VALUE_NUMBER_INT;
      if (!Double.isFinite(number)
          || (isInteger && new BigDecimal(number).compareTo(new BigDecimal(getString())) != 0)) {
        throw new IllegalArgumentException("a stored number would lose digits");
      }
      return number;
    }
  }

  /** Refuses NaN and the infinities, which Jackson would write as text. */
  private static final class Finite extends JsonGeneratorDelegate {
    Finite(JsonGenerator to) {
      super(to, false);
    }

    @Override
    public JsonGenerator writeNumber(double number) {
      check(number);
      return super.writeNumber(number);
    }

    @Override
    public JsonGenerator writeNumber(float number) {
      check(number);
      return super.writeNumber(number);
    }

    @Override
    public JsonGenerator writeArray(double[] numbers, int offset, int length) {
      Arrays.stream(numbers, offset, offset + length).forEach(Finite::check);
      return super.writeArray(numbers, offset, length);
    }

    private static void check(double number) {
      if (!Double.isFinite(number)) {
        throw new IllegalArgumentException("JSON has no " + number);
      }
    }
  }
}
