package tenure;

import java.io.Serializable;
import java.lang.reflect.AccessibleObject;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.RecordComponent;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.function.Predicate;
import java.util.stream.Stream;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.util.ClassUtil;

/**
 * Predicts what the default mapper reads back, for scalars, and for lists, maps and records without
 * Jackson's annotations. Only a record's constructor can change such a value, so it is enough to
 * run the constructors. {@link ReadBack} takes several times as long as writing the JSON.
 */
abstract class PlainForm {
  /** Far below the depth that Jackson reads. */
  private static final int MAX_DEPTH = 100;

  /** Far below the lengths of names and numbers that Jackson reads. */
  private static final int MAX_LENGTH = 500;

  private static final Set<Class<?>> SCALARS =
      Set.of(
          String.class,
          UUID.class,
          boolean.class,
          Boolean.class,
          int.class,
          Integer.class,
          long.class,
          Long.class,
          double.class,
          Double.class);

  private static final ClassValue<PlainForm> OF_RECORD =
      new ClassValue<>() {
        @Override
        protected PlainForm computeValue(Class<?> type) {
          try {
            if (!isBare(type)) {
              return UNKNOWN;
            }
            // Throws if Jackson cannot read the type or one of its parts, whatever the value.
            JsonCodec.RESULTS.readValue("null", type);
            return new OfRecord(type);
          } catch (ReflectiveOperationException | RuntimeException unreadable) {
            return UNKNOWN;
          }
        }
      };

  private static final PlainForm UNKNOWN = new Leaf(value -> false);

  static PlainForm of(JavaType type) {
    Class<?> raw = type.getRawClass();
    if (raw == List.class || raw == ArrayList.class) {
      return new OfList(of(type.getContentType()));
    }
    if (raw == Map.class || raw == HashMap.class || raw == LinkedHashMap.class) {
      return type.getKeyType().hasRawClass(String.class)
          ? new OfMap(raw == HashMap.class, of(type.getContentType()))
          : UNKNOWN;
    }
    if (raw.isRecord()) {
      return OF_RECORD.get(raw);
    }
    if (raw == BigDecimal.class) {
      return new Leaf(it -> it.getClass() == raw && isOrdinary((BigDecimal) it));
    }
    if (raw == Instant.class) {
      return new Leaf(
          it -> it instanceof Instant time && isOrdinary(time.getEpochSecond() / 86_400));
    }
    if (raw == LocalDate.class) {
      return new Leaf(it -> it instanceof LocalDate date && isOrdinary(date.toEpochDay()));
    }
    if (raw == byte[].class) {
      return new Leaf(it -> it instanceof byte[] bytes && bytes.length > 0);
    }
    if (raw.isPrimitive()) {
      return SCALARS.contains(raw) ? new Leaf(it -> true) : UNKNOWN;
    }
    boolean isExact = SCALARS.contains(raw) || (raw.isEnum() && isBare(raw));
    return isExact ? new Leaf(raw::isInstance) : UNKNOWN;
  }

  /** Whether a duplicate surely gets this value, if Jackson can write it. */
  final boolean readsBack(Object value) {
    try {
      return isSame(value, copyOf(value, 0));
    } catch (ReflectiveOperationException | RuntimeException unknown) {
      return false;
    }
  }

  /** What Jackson would read. Throws if that is not known. */
  final Object copyOf(Object value, int depth) throws ReflectiveOperationException {
    if (value == null) {
      return null;
    }
    Object copy = depth < MAX_DEPTH ? copy(value, depth + 1) : null;
    if (copy == null) {
      throw new Unknown();
    }
    return copy;
  }

  final boolean isSame(Object value, Object copy) throws ReflectiveOperationException {
    return value == copy || (value != null && copy != null && hasSameParts(value, copy));
  }

  /** Null if it is not known. */
  abstract Object copy(Object value, int depth) throws ReflectiveOperationException;

  abstract boolean hasSameParts(Object value, Object copy) throws ReflectiveOperationException;

  private static boolean isOrdinary(BigDecimal number) {
    return number.precision() < MAX_LENGTH && Math.abs((long) number.scale()) < MAX_LENGTH;
  }

  /** Whether the year has four digits. */
  private static boolean isOrdinary(long epochDay) {
    return -350_000 < epochDay && epochDay < 2_900_000;
  }

  /** Whether no annotation or interface can change how Jackson treats a record or an enum. */
  private static boolean isBare(Class<?> type) {
    Stream<AnnotatedElement> members =
        Stream.<AnnotatedElement[]>of(
                new AnnotatedElement[] {type},
                type.getDeclaredFields(),
                type.getDeclaredMethods(),
                type.getDeclaredConstructors(),
                Arrays.stream(type.getDeclaredConstructors())
                    .flatMap(constructor -> Arrays.stream(constructor.getParameters()))
                    .toArray(AnnotatedElement[]::new))
            .flatMap(Arrays::stream);
    return type.getTypeParameters().length == 0
        && !ClassUtil.isJDKClass(type)
        && Set.of(Serializable.class, Comparable.class).containsAll(List.of(type.getInterfaces()))
        && members
            .flatMap(member -> Arrays.stream(member.getAnnotations()))
            .flatMap(one ->
                Stream.concat(Stream.of(one), Arrays.stream(one.annotationType().getAnnotations())))
            .noneMatch(one -> one.annotationType().getName().contains(".jackson."));
  }

  /** Ends the prediction. It has no stack trace, because it is ordinary. */
  private static final class Unknown extends RuntimeException {
    private static final long serialVersionUID = 1;

    Unknown() {
      super(null, null, false, false);
    }
  }

  private static final class Leaf extends PlainForm {
    private final Predicate<Object> isExact;

    Leaf(Predicate<Object> isExact) {
      this.isExact = isExact;
    }

    @Override
    Object copy(Object value, int depth) {
      if (!isExact.test(value)) {
        return null;
      }
      return value instanceof byte[] bytes ? bytes.clone() : value;
    }

    @Override
    boolean hasSameParts(Object value, Object copy) {
      return Objects.deepEquals(value, copy);
    }
  }

  private static final class OfList extends PlainForm {
    private final PlainForm element;

    OfList(PlainForm element) {
      this.element = element;
    }

    @Override
    Object copy(Object value, int depth) throws ReflectiveOperationException {
      if (!(value instanceof List<?> list) || value.getClass().getClassLoader() != null) {
        return null;
      }
      List<Object> copy = new ArrayList<>(list.size());
      for (Object one : list) {
        copy.add(element.copyOf(one, depth));
      }
      return copy;
    }

    @Override
    boolean hasSameParts(Object value, Object copy) throws ReflectiveOperationException {
      Iterator<?> others = ((List<?>) copy).iterator();
      for (Object one : (List<?>) value) {
        if (!others.hasNext() || !element.isSame(one, others.next())) {
          return false;
        }
      }
      return !others.hasNext();
    }
  }

  private static final class OfMap extends PlainForm {
    private final boolean isUnordered;
    private final PlainForm member;

    OfMap(boolean isUnordered, PlainForm member) {
      this.isUnordered = isUnordered;
      this.member = member;
    }

    @Override
    Object copy(Object value, int depth) throws ReflectiveOperationException {
      if (!(value instanceof Map<?, ?> map) || value.getClass().getClassLoader() != null) {
        return null;
      }
      Map<Object, Object> copy = isUnordered ? new HashMap<>() : new LinkedHashMap<>();
      for (Map.Entry<?, ?> entry : map.entrySet()) {
        if (!(entry.getKey() instanceof String name) || !isOrdinaryName(name)) {
          return null;
        }
        copy.put(name, member.copyOf(entry.getValue(), depth));
      }
      return copy;
    }

    private static boolean isOrdinaryName(String name) {
      for (int place = 0; place < name.length(); place++) {
        if (Character.isSurrogate(name.charAt(place))) {
          return false;
        }
      }
      return name.length() < MAX_LENGTH;
    }

    @Override
    boolean hasSameParts(Object value, Object copy) throws ReflectiveOperationException {
      Map<?, ?> others = (Map<?, ?>) copy;
      for (Map.Entry<?, ?> entry : ((Map<?, ?>) value).entrySet()) {
        Object name = entry.getKey();
        if (!others.containsKey(name) || !member.isSame(entry.getValue(), others.get(name))) {
          return false;
        }
      }
      return ((Map<?, ?>) value).size() == others.size();
    }
  }

  private static final class OfRecord extends PlainForm {
    private final Constructor<?> constructor;
    private final Field[] fields;
    private final Method[] accessors;

    /** Made at the first use, because a record may contain its own type. */
    private volatile PlainForm[] forms;

    OfRecord(Class<?> type) throws ReflectiveOperationException {
      RecordComponent[] parts = type.getRecordComponents();
      constructor =
          type.getDeclaredConstructor(
              Arrays.stream(parts).map(RecordComponent::getType).toArray(Class<?>[]::new));
      constructor.setAccessible(true);
      fields = new Field[parts.length];
      accessors = new Method[parts.length];
      for (int place = 0; place < parts.length; place++) {
        fields[place] = type.getDeclaredField(parts[place].getName());
        accessors[place] = parts[place].getAccessor();
      }
      AccessibleObject.setAccessible(fields, true);
      AccessibleObject.setAccessible(accessors, true);
    }

    private PlainForm[] forms() {
      if (forms == null) {
        forms =
            Arrays.stream(fields)
                .map(field -> of(JsonCodec.RESULTS.constructType(field.getGenericType())))
                .toArray(PlainForm[]::new);
      }
      return forms;
    }

    @Override
    Object copy(Object value, int depth) throws ReflectiveOperationException {
      PlainForm[] of = forms();
      Object[] parts = new Object[of.length];
      for (int place = 0; place < of.length; place++) {
        Object part = fields[place].get(value);
        // An accessor may show something else than its field, such as a masked text.
        if (!Objects.deepEquals(part, accessors[place].invoke(value))) {
          return null;
        }
        parts[place] = of[place].copyOf(part, depth);
      }
      return constructor.newInstance(parts);
    }

    @Override
    boolean hasSameParts(Object value, Object copy) throws ReflectiveOperationException {
      PlainForm[] of = forms();
      for (int place = 0; place < of.length; place++) {
        if (!of[place].isSame(fields[place].get(value), fields[place].get(copy))) {
          return false;
        }
      }
      return true;
    }
  }
}
