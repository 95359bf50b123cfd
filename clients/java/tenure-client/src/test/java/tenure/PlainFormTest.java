package tenure;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonProperty;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import org.junit.jupiter.api.Test;

/** What the prediction accepts also passes the real round trip, on seeded random values. */
class PlainFormTest {
  private final Random random = new Random(1);

  enum State {
    OPEN,
    PAID {
      @Override
      public String toString() {
        return "paid";
      }
    }
  }

  record Wrapped(String value) {}

  record Empty() {}

  record Scalars(
      String text,
      long whole,
      Double fraction,
      boolean isPaid,
      UUID id,
      BigDecimal price,
      Instant at,
      LocalDate day,
      State state,
      Wrapped wrapped,
      Empty empty) {}

  record Doubling(int cents) {
    Doubling {
      cents *= 2;
    }
  }

  record Masked(String pin) {
    @Override
    public String pin() {
      return "****";
    }
  }

  record Appending(List<String> log) {
    Appending {
      log.add("made");
    }
  }

  record ReadOnly(@JsonProperty(access = JsonProperty.Access.READ_ONLY) String id) {}

  /** Jackson writes it, but refuses to choose between the factories when it reads. */
  record Sku(String value) {
    public static Sku valueOf(String text) {
      return new Sku(text);
    }

    public static Sku fromString(String text) {
      return valueOf(text);
    }
  }

  record Line(Sku sku) {}

  record Odd(
      Doubling doubling, Masked masked, Appending appending, ReadOnly readOnly, Object any) {}

  record Node(Scalars scalars, List<Node> list, Map<String, Node> map, Odd odd) {
    Node {
      list = List.copyOf(list);
    }
  }

  private <T> T pick(List<T> usual, List<T> rare) {
    List<T> from = random.nextInt(40) == 0 ? rare : usual;
    return random.nextInt(8) == 0 ? null : from.get(random.nextInt(from.size()));
  }

  private Scalars scalars() {
    Instant time = Instant.ofEpochSecond(random.nextInt() * 8L, random.nextInt(1_000_000_000));
    return new Scalars(
        pick(List.of("", "é東\"\\", "😀"), List.of("\ud800")),
        random.nextLong(),
        pick(List.of(random.nextGaussian(), 1e22, -0.0), List.of(Double.MIN_VALUE)),
        random.nextBoolean(),
        new UUID(random.nextLong(), random.nextLong()),
        pick(
            List.of(BigDecimal.valueOf(random.nextLong(), random.nextInt(-30, 30))),
            List.of(BigDecimal.TEN.pow(2000))),
        pick(List.of(time), List.of(Instant.MAX)),
        pick(
            List.of(LocalDate.ofEpochDay(random.nextInt(-349_999, 2_899_999))),
            List.of(LocalDate.MIN)),
        pick(List.of(State.values()), List.of(State.PAID)),
        new Wrapped("a"),
        new Empty());
  }

  private static List<Odd> odd() {
    return List.of(
        new Odd(new Doubling(1), null, null, null, null),
        new Odd(null, new Masked("1234"), null, null, null),
        new Odd(null, null, new Appending(new ArrayList<>()), null, null),
        new Odd(null, null, null, new ReadOnly("a"), null),
        new Odd(null, null, null, null, UUID.randomUUID()));
  }

  private Node node(int depth) {
    List<Node> list = new ArrayList<>();
    Map<String, Node> map = new HashMap<>();
    for (int left = depth == 0 ? 0 : random.nextInt(3); left > 0; left--) {
      list.add(node(depth - 1));
      map.put("k" + pick(List.of("", "é東\""), List.of("\ud800", "a".repeat(60_000))), node(0));
    }
    return new Node(
        scalars(), list, map, pick(List.of(new Odd(null, null, null, null, null)), odd()));
  }

  @Test
  void aPlainValueIsReplayedAsItIs() {
    PlainForm form = PlainForm.of(JsonCodec.RESULTS.constructType(Node.class));
    Codec<Node> codec = Codec.json(Node.class);
    int plain = 0;
    for (int round = 0; round < 1000; round++) {
      Node value = node(2);
      if (form.readsBack(value)) {
        plain++;
        assertEquals(value, codec.decode(codec.encode(value)));
      }
    }
    assertTrue(500 < plain && plain < 950, plain + " values are plain");
  }

  @Test
  void bytesAreReplayed() {
    Codec<byte[]> codec = Codec.json(byte[].class);
    for (byte[] bytes : List.of(new byte[0], new byte[] {-1})) {
      assertArrayEquals(bytes, codec.decode(codec.encodeChecked(bytes)));
    }
  }

  @Test
  void aRecordThatJacksonCannotReadIsStillReported() {
    Sku sku = Sku.fromString("a");
    assertThrows(ReadBackException.class, () -> Codec.json(Sku.class).encodeChecked(sku));
    for (Line line : List.of(new Line(sku), new Line(null))) {
      assertThrows(ReadBackException.class, () -> Codec.json(Line.class).encodeChecked(line));
    }
  }

  @Test
  void aConstructorThatChangesItsArgumentsIsStillReported() {
    assertThrows(
        ReadBackException.class, () -> Codec.json(Doubling.class).encodeChecked(new Doubling(1)));
    Appending value = new Appending(new ArrayList<>());
    assertThrows(ReadBackException.class, () -> Codec.json(Appending.class).encodeChecked(value));
    assertEquals(List.of("made"), value.log());
    PlainForm form = PlainForm.of(JsonCodec.RESULTS.constructType(Odd.class));
    odd().forEach(one -> assertFalse(form.readsBack(one), one.toString()));
  }
}
