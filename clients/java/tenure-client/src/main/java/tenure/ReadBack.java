package tenure;

import static java.util.stream.Collectors.counting;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.toMap;

import java.io.OutputStream;
import java.math.BigDecimal;
import java.time.DateTimeException;
import java.time.OffsetDateTime;
import java.time.ZonedDateTime;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonGenerator;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectReader;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ser.bean.BeanSerializerBase;
import tools.jackson.databind.util.ClassUtil;

/**
 * Compares a result with the copy that a duplicate would get. Only what Jackson writes counts, so a
 * class needs no {@code equals}, and an ignored field is no loss.
 */
final class ReadBack {
  private final SerializationContext context;

  /** If both have the same JSON, only their types can differ. */
  private final boolean hasSameJson;

  private final Set<Object> ancestors = Collections.newSetFromMap(new IdentityHashMap<>(4));

  private ReadBack(SerializationContext context, boolean hasSameJson) {
    this.context = context;
    this.hasSameJson = hasSameJson;
  }

  /** Throws with the place of the first difference, and without any of the data. */
  static void check(ObjectWriter writer, Object value, byte[] json, Object copy) {
    byte[] again = ReadBackException.decode(() -> writer.writeValueAsBytes(copy));
    boolean hasSameJson = Arrays.equals(json, again) || isEquivalentJson(json, again);
    try (JsonGenerator unused = writer.createGenerator(OutputStream.nullOutputStream())) {
      var context = (SerializationContext) unused.objectWriteContext();
      String difference = new ReadBack(context, hasSameJson).difference(value, copy);
      if (difference != null) {
        throw new ReadBackException(
            hasSameJson ? ReadBackException.Kind.SAME_DATA : ReadBackException.Kind.OTHER_DATA,
            "result" + difference,
            null);
      }
    }
  }

  private static boolean isScalar(Object value) {
    return value instanceof String
        || value instanceof Boolean
        || value instanceof Integer
        || value instanceof Long;
  }

  /** {@code JsonInclude} leaves these out like null, and then one comes back as the other. */
  private static boolean isEmpty(Object value) {
    return Stream.of(Optional.empty(), "", Map.of()).anyMatch(value::equals)
        || (value instanceof Collection<?> elements && elements.isEmpty());
  }

  /**
   * A set or a map may come back in another order, a number in another scale, and a time in another
   * zone.
   */
  private static boolean isEquivalentJson(byte[] json, byte[] again) {
    ObjectReader reader =
        JsonCodec.STRICT.reader(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
    try {
      return unordered(reader.readTree(json)).equals(unordered(reader.readTree(again)));
    } catch (JacksonException anotherFormat) {
      return false;
    }
  }

  private static Object unordered(JsonNode node) {
    if (node.isNumber()) {
      return node.decimalValue().stripTrailingZeros();
    }
    if (node.isString()) {
      return instantOrText(node.stringValue());
    }
    if (node.isArray()) {
      return node.valueStream().collect(groupingBy(ReadBack::unordered, counting()));
    }
    return node.isObject()
        ? node.propertyStream()
            .collect(toMap(Map.Entry::getKey, member -> unordered(member.getValue())))
        : node;
  }

  private static Object instantOrText(String text) {
    try {
      return text.indexOf('T') == 10 ? ZonedDateTime.parse(text).toInstant() : text;
    } catch (DateTimeException otherText) {
      return text;
    }
  }

  /** Null if there is none. */
  private String difference(Object value, Object copy) {
    if (value == copy || (isScalar(value) && value.equals(copy))) {
      return null;
    }
    if (value == null || copy == null) {
      return hasSameJson || isEmpty(value == null ? copy : value) ? null : changed();
    }
    if (!ancestors.add(value)) {
      return null;
    }
    try {
      return ofParts(value, copy);
    } finally {
      ancestors.remove(value);
    }
  }

  private String ofParts(Object value, Object copy) {
    if (value instanceof Optional<?> one && copy instanceof Optional<?> other) {
      return difference(one.orElse(null), other.orElse(null));
    }
    if (value instanceof Map<?, ?> one && copy instanceof Map<?, ?> other) {
      return ofMaps(one, other);
    }
    if (value instanceof Collection<?> one && copy instanceof Collection<?> other) {
      return ofCollections(one, other);
    }
    if (value instanceof Object[] one && copy instanceof Object[] other) {
      return ofCollections(Arrays.asList(one), Arrays.asList(other));
    }
    if (value.getClass() != copy.getClass()) {
      if (losesType(value, copy)) {
        return " is a "
            + value.getClass().getName()
            + ", and would replay as a "
            + copy.getClass().getName();
      }
    } else if (context.findValueSerializer(value.getClass()) instanceof BeanSerializerBase bean) {
      return ofProperties(bean, value, copy);
    }
    return isEquivalent(value, copy) ? null : changed();
  }

  private String ofProperties(BeanSerializerBase bean, Object value, Object copy) {
    for (var properties = bean.properties(); properties.hasNext(); ) {
      var property = properties.next();
      var member = property.getMember();
      // A virtual property has no field or getter.
      if (member != null && member.getMember() != null) {
        String difference = difference(member.getValue(value), member.getValue(copy));
        if (difference != null) {
          return "." + property.getName() + difference;
        }
      }
    }
    return null;
  }

  private String ofMaps(Map<?, ?> value, Map<?, ?> copy) {
    if (copy.isEmpty()) {
      return hasSameJson || value.isEmpty() ? null : changed();
    }
    for (Map.Entry<?, ?> entry : value.entrySet()) {
      String difference =
          copy.containsKey(entry.getKey())
              ? difference(entry.getValue(), copy.get(entry.getKey()))
              : ofAny(entry.getKey(), copy.keySet());
      if (difference != null) {
        return "[*]" + difference;
      }
    }
    return null;
  }

  private String ofCollections(Collection<?> value, Collection<?> copy) {
    // An ignored collection may load lazily, and must not be touched.
    if ((hasSameJson && copy.isEmpty()) || value.size() != copy.size()) {
      return changed();
    }
    Map<Object, Object> equal = new HashMap<>();
    if (!(copy instanceof List)) {
      copy.forEach(element -> equal.put(element, element));
    }
    Iterator<?> inOrder = copy.iterator();
    for (Object element : value) {
      String difference;
      if (copy instanceof List) {
        difference = difference(element, inOrder.next());
      } else {
        difference =
            equal.containsKey(element)
                ? difference(element, equal.get(element))
                : ofAny(element, copy);
      }
      if (difference != null) {
        return "[*]" + difference;
      }
    }
    return null;
  }

  private String ofAny(Object value, Collection<?> candidates) {
    String difference = null;
    for (Object candidate : candidates) {
      difference = difference(value, candidate);
      if (difference == null) {
        break;
      }
    }
    return difference;
  }

  /**
   * Whether the copy is plain JSON in place of a typed value, or a base class in place of its
   * subclass.
   */
  private static boolean losesType(Object value, Object copy) {
    if (copy instanceof Number) {
      return !(value instanceof Number) || value instanceof BigDecimal;
    }
    if (copy instanceof String) {
      return !(value instanceof CharSequence);
    }
    if (copy instanceof Collection) {
      return !(value instanceof Iterable);
    }
    if (copy instanceof Map || copy instanceof Boolean) {
      return true;
    }
    Class<?> type = value.getClass();
    boolean isGenerated = type.isAnonymousClass() || type.getSimpleName().contains("$");
    return copy.getClass().isInstance(value)
        && !isGenerated
        && !ClassUtil.isJDKClass(type)
        && !value.equals(copy);
  }

  /** An application's mapper moves times to its own zone by default. */
  private static boolean isEquivalent(Object value, Object copy) {
    return Objects.deepEquals(value, copy)
        || (value instanceof Number && value.toString().equals(copy.toString()))
        || (value instanceof OffsetDateTime time
            && copy instanceof OffsetDateTime read
            && time.isEqual(read))
        || (value instanceof ZonedDateTime zoned
            && copy instanceof ZonedDateTime moved
            && zoned.isEqual(moved));
  }

  private String changed() {
    return hasSameJson ? null : " would replay as another value";
  }
}
