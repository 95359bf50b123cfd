package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.StringWriter;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.math.MathContext;
import java.math.RoundingMode;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import tenure.internal.Text;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonPointer;
import tools.jackson.core.util.JsonGeneratorDelegate;
import tools.jackson.databind.JsonNode;

/**
 * Computes request hashes for {@link Options#fingerprint}, with which the cluster detects a key
 * that is reused for a different request.
 */
public final class Fingerprints {
  private static final BigInteger LARGEST = BigInteger.valueOf((1L << 53) - 1);

  private final boolean isPortable;

  /** The arrays that must be sorted, with the elements that they were made from. */
  private final Map<JsonNode, List<?>> unordered = new IdentityHashMap<>();

  private Fingerprints(boolean isPortable) {
    this.isPortable = isPortable;
  }

  /**
   * Hashes a request for {@link Options#fingerprint}, with the same result in the clients of all
   * languages: the hex SHA-256 of the value's canonical JSON (RFC 8785). An object is converted as
   * by {@link Codec#json(Class)}.
   *
   * <p>Equal sets can have different hashes: most collections, including a {@code HashSet} of
   * strings, are hashed in iteration order. Pass a {@code TreeSet}, or a {@code Set.copyOf}, which
   * this method sorts.
   *
   * @throws InvalidArgumentException if the value has no canonical JSON: NaN, an integer beyond
   *     ±(2^53 - 1), an unpaired surrogate, or an object that the JSON codec refuses
   */
  public static String portable(Object value) {
    return new Fingerprints(true).hash(value);
  }

  /**
   * Hashes a request for {@link Options#fingerprint}: the hex SHA-256 of the value's canonical
   * JSON. Unlike {@link #portable}, this method also accepts a {@code long} or {@code BigInteger}
   * beyond ±(2^53 - 1), which clients in other languages cannot hash. For all other values, the two
   * methods agree.
   */
  public static String of(Object value) {
    return new Fingerprints(false).hash(value);
  }

  private String hash(Object value) {
    JsonNode tree;
    Map<JsonPointer, List<?>> found = new HashMap<>();
    try {
      // Through text, so that a float is the number that it is written as.
      tree = JsonCodec.STRICT.readTree(json(value, found));
    } catch (RuntimeException error) {
      throw new InvalidArgumentException(
          "fingerprint", "the value is not JSON: " + error.getMessage());
    }
    StringBuilder text = new StringBuilder();
    found.forEach((place, elements) -> unordered.put(tree.at(place), elements));
    write(tree, text);
    return sha256(text.toString().getBytes(UTF_8));
  }

  /**
   * Returns the SHA-256 hash of {@code bytes} as 64 hex digits, which is a valid request
   * fingerprint.
   */
  public static String sha256(byte[] bytes) {
    try {
      return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(bytes));
    } catch (NoSuchAlgorithmException error) {
      throw new IllegalStateException("every Java platform has SHA-256", error);
    }
  }

  /** Notes the place and the elements of each collection that must be sorted. */
  private static String json(Object value, Map<JsonPointer, List<?>> unordered) {
    StringWriter text = new StringWriter();
    try (JsonGenerator to =
        new JsonGeneratorDelegate(JsonCodec.STRICT.createGenerator(text), false) {
          @Override
          public JsonGenerator writeStartArray(Object source, int size) {
            super.writeStartArray(source, size);
            if (source instanceof Collection<?> elements && IterationOrder.varies(elements)) {
              unordered.put(streamWriteContext().pathAsPointer(), new ArrayList<>(elements));
            }
            return this;
          }
        }) {
      JsonCodec.STRICT.writeValue(to, value);
    }
    return text.toString();
  }

  /** Enums and numbers take their natural order, as in an EnumSet or a TreeSet. */
  private String sorted(JsonNode array) {
    record Element(double rank, String text) {}
    List<Element> elements = new ArrayList<>();
    for (JsonNode node : array) {
      Object source = unordered.get(array).get(elements.size());
      double number = node.isNumber() ? node.doubleValue() : 0;
      StringBuilder text = new StringBuilder();
      write(node, text);
      elements.add(
          new Element(
              source instanceof Enum<?> constant ? constant.ordinal() : number, text.toString()));
    }
    return elements.stream()
        .sorted(Comparator.comparingDouble(Element::rank).thenComparing(Element::text))
        .map(Element::text)
        .collect(Collectors.joining(",", "[", "]"));
  }

  private void write(JsonNode node, StringBuilder to) {
    String separator = "";
    if (node.isObject()) {
      to.append('{');
      for (String name : node.propertyNames().stream().sorted().toList()) {
        quote(name, to.append(separator));
        write(node.get(name), to.append(':'));
        separator = ",";
      }
      to.append('}');
    } else if (unordered.containsKey(node)) {
      to.append(sorted(node));
    } else if (node.isArray()) {
      to.append('[');
      for (JsonNode element : node) {
        write(element, to.append(separator));
        separator = ",";
      }
      to.append(']');
    } else if (node.isString()) {
      quote(node.stringValue(), to);
    } else if (node.isIntegralNumber()) {
      to.append(isPortable ? integer(node.bigIntegerValue()) : node.bigIntegerValue().toString());
    } else {
      to.append(node.isNumber() ? number(node.doubleValue()) : node.toString());
    }
  }

  private static void quote(String text, StringBuilder to) {
    to.append('"');
    Text.wellFormed("fingerprint", text)
        .chars()
        .forEach(unit -> {
          int escape = "\"\\\b\f\n\r\t".indexOf(unit);
          if (escape >= 0) {
            to.append('\\').append("\"\\bfnrt".charAt(escape));
          } else if (unit < ' ') {
            to.append("\\u").append(HexFormat.of().toHexDigits((char) unit));
          } else {
            to.append((char) unit);
          }
        });
    to.append('"');
  }

  private static String integer(BigInteger integer) {
    if (integer.abs().compareTo(LARGEST) > 0) {
      throw new InvalidArgumentException(
          "fingerprint", "an integer beyond ±(2^53 - 1) has no portable form: pass it as a string");
    }
    return integer.toString();
  }

  /** As ECMAScript writes it. */
  private static String number(double number) {
    BigDecimal shortest = shortest(number).stripTrailingZeros();
    int exponent = shortest.precision() - shortest.scale() - 1;
    if (exponent >= 21 || exponent < -6) {
      return shortest.movePointLeft(exponent).toPlainString()
          + (exponent < 0 ? "e" : "e+")
          + exponent;
    }
    return shortest.scale() <= 0 ? integer(shortest.toBigInteger()) : shortest.toPlainString();
  }

  private static BigDecimal shortest(double number) {
    // Double.toString is the shortest of at least two digits: 4.9E-324, where 5e-324 would do.
    BigDecimal written = BigDecimal.valueOf(number);
    BigDecimal oneDigit = written.round(new MathContext(1, RoundingMode.HALF_EVEN));
    return oneDigit.doubleValue() == number ? oneDigit : written;
  }
}
