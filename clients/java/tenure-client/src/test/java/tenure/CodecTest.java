package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.fasterxml.jackson.annotation.JsonAnyGetter;
import com.fasterxml.jackson.annotation.JsonAnySetter;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.sql.Timestamp;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.time.ZonedDateTime;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Date;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import tools.jackson.core.type.TypeReference;
import tools.jackson.databind.json.JsonMapper;

class CodecTest {
  enum Colour {
    RED;

    @Override
    public String toString() {
      return "not its name";
    }
  }

  record All(
      UUID id,
      BigDecimal price,
      BigInteger large,
      OffsetDateTime local,
      ZonedDateTime zoned,
      LocalDate day,
      Duration length,
      Optional<String> note,
      Map<Long, List<Colour>> colours,
      float part) {}

  @JsonTypeInfo(use = JsonTypeInfo.Id.SIMPLE_NAME)
  @JsonSubTypes(@JsonSubTypes.Type(Paid.class))
  sealed interface Payment {}

  record Paid(long cents) implements Payment {}

  @JsonIgnoreProperties(ignoreUnknown = true)
  record Tolerant(long cents) {}

  static class Account {
    private final List<String> hidden = new ArrayList<>();

    public int getSize() {
      return hidden.size();
    }
  }

  static final class Savings extends Account {
    long rate = 3;
  }

  private static <T> T replay(Codec<T> codec, T value) {
    return Results.decode(codec, codec.encodeChecked(value));
  }

  private static Object read(Type type, String json) {
    return Results.decode(Codec.json(type), Payload.ofText(json));
  }

  @Test
  void theTypesOfTheJdkComeBackEqual() {
    All all =
        new All(
            UUID.randomUUID(),
            new BigDecimal("1.10"),
            BigInteger.TEN.pow(30),
            OffsetDateTime.parse("2024-05-01T14:30:00.000000001+02:00"),
            ZonedDateTime.parse("2024-05-01T14:30+02:00[Europe/Paris]"),
            LocalDate.of(2024, 5, 1),
            Duration.ofNanos(1),
            Optional.empty(),
            Map.of(Long.MAX_VALUE, List.of(Colour.RED)),
            0.1f);
    assertThat(replay(Codec.json(All.class), all)).isEqualTo(all);
  }

  @Test
  void stateWithoutAGetterComesBack() {
    Account account = new Account();
    account.hidden.add("a");
    assertThat(replay(Codec.json(Account.class), account).hidden).containsExactly("a");
  }

  @Test
  void aSubclassDoesNotComeBackAsItsBase() {
    assertThatThrownBy(() -> replay(Codec.json(Account.class), new Savings()))
        .cause()
        .hasMessageContaining("rate");
  }

  @Test
  void annotationsApply() {
    assertThat(replay(Codec.json(Payment.class), new Paid(1))).isEqualTo(new Paid(1));
    assertThat(replay(Codec.json(new TypeReference<List<Payment>>() {}), List.of(new Paid(1))))
        .containsExactly(new Paid(1));
    assertThat(read(Tolerant.class, "{\"cents\":1,\"gone\":2}")).isEqualTo(new Tolerant(1));
  }

  @Test
  void aValueOfAnotherKindIsNotConverted() {
    List.of(
            Map.entry(Double.class, "9007199254740993"),
            Map.entry(double[].class, "[9007199254740993]"),
            Map.entry(Float.class, "1e99"),
            Map.entry(Integer.class, "4294967296"),
            Map.entry(Long.class, "\"1\""),
            Map.entry(long.class, "1.5"),
            Map.entry(String.class, "1"),
            Map.entry(Boolean.class, "1"),
            Map.entry(Colour.class, "0"),
            Map.entry(UUID.class, "\"\""),
            Map.entry(Tolerant.class, "{}"),
            Map.entry(Object.class, "1 2"))
        .forEach(row ->
            assertThatThrownBy(() -> read(row.getKey(), row.getValue()), "%s", row)
                .isInstanceOf(NoResultException.class));
    assertThat(read(Double.class, "3")).isEqualTo(3.0);
  }

  @Test
  void whatIsNoValueIsRefused() {
    Runnable function = () -> {};
    Stream.of(
            new double[] {Double.NaN},
            new float[] {Float.POSITIVE_INFINITY},
            Stream.of(1),
            List.of(1).iterator(),
            Map.of("later", new CompletableFuture<>()),
            function,
            Thread.currentThread())
        .forEach(value ->
            assertThatThrownBy(() -> Codec.json(Object.class).encode(value), "%s", value)
                .isInstanceOf(RuntimeException.class));
  }

  @Test
  void aFingerprintHasNumbersAsEcmaScriptWritesThem() {
    Map.of(
            2e23,
            "2e+23",
            5e-324,
            "5e-324",
            1.7976931348623157e308,
            "1.7976931348623157e+308",
            0x1p-44,
            "5.684341886080802e-14",
            -1.5e-7,
            "-1.5e-7",
            1e15,
            "1000000000000000",
            0.1f,
            "0.1")
        .forEach((number, text) ->
            assertThat(Fingerprints.portable(number))
                .as(text)
                .isEqualTo(Fingerprints.sha256(text.getBytes(UTF_8))));
    assertThatThrownBy(() -> Fingerprints.portable(1e20))
        .isInstanceOf(InvalidArgumentException.class);
  }

  @Test
  void aRecordHasTheFingerprintOfItsJson() {
    assertThat(Fingerprints.portable(new Tolerant(7)))
        .isEqualTo(Fingerprints.portable(Map.of("cents", 7.0)));
  }

  static final class Generated {
    @JsonProperty(access = JsonProperty.Access.READ_ONLY)
    Long id;
  }

  sealed interface Untagged {}

  record Refund(long cents) implements Untagged {}

  static final class Closed extends Account {}

  record Details(Map<String, Object> all) {}

  @Test
  void theCheckNamesWhatWouldReplayAsAnotherValue() {
    Generated generated = new Generated();
    generated.id = 42L;
    assertThatThrownBy(() -> Codec.json(Generated.class).encodeChecked(generated))
        .hasMessage("result.id would replay as another value");
    assertThatThrownBy(() -> Codec.json(Untagged.class).encodeChecked(new Refund(1)))
        .cause()
        .hasMessageContaining("Untagged");
    assertThatThrownBy(() -> Codec.json(Account.class).encodeChecked(new Closed()))
        .hasMessageContaining("would replay as a");
    for (var codec :
        List.of(Codec.json(Details.class), Codec.json(Details.class, new JsonMapper()))) {
      for (Object part :
          List.of(
              new BigDecimal("10.50"),
              UUID.randomUUID(),
              Colour.RED,
              new Refund(1),
              new byte[1],
              Map.of(1, 2),
              Set.of(Duration.ZERO))) {
        assertThatThrownBy(() -> codec.encodeChecked(new Details(Map.of("a", part))), "%s", part)
            .hasMessageStartingWith("result.all[*]");
      }
    }
  }

  @JsonInclude(JsonInclude.Include.NON_EMPTY)
  static final class Usual {
    @JsonIgnore public Object secret;
    public transient String cache;
    public List<String> empty;
    public Set<String> ordered;
    public Set<Generated> withoutEquals;
    public Optional<String> unset;

    @JsonAnyGetter @JsonAnySetter public Map<String, Object> others = new HashMap<>();
  }

  record Timed(OffsetDateTime at, long cents, Map<String, Object> notes) {}

  @Test
  void whatReplaysRightlyIsNoLoss() {
    Usual usual = new Usual();
    usual.secret = Thread.currentThread();
    usual.cache = "c";
    usual.empty = List.of();
    usual.ordered = new LinkedHashSet<>(List.of("b", "c", "a"));
    usual.withoutEquals = Set.of(new Generated(), new Generated());
    usual.others.putAll(Map.of("long", 42L, "list", List.of(0.5, "a")));
    assertThat(replay(Codec.json(Usual.class), usual).ordered).isEqualTo(usual.ordered);
    assertThat(replay(Codec.json(Usual.class, new JsonMapper()), usual).ordered)
        .isEqualTo(usual.ordered);
    Timed timed =
        new Timed(OffsetDateTime.parse("2024-05-01T14:30+02:00"), 1000, Map.of("id", 42L));
    assertThat(replay(Codec.json(Timed.class, new JsonMapper()), timed).at())
        .isAtSameInstantAs(timed.at());
  }

  record Row(Timestamp written, List<Timestamp> seen, Date plain, long id) {}

  record Envelope<T>(T data) {}

  @Test
  void aSqlTimestampKeepsItsNanosecondsButNotInAFingerprint() {
    Timestamp time = Timestamp.from(Instant.parse("2024-05-01T14:30:00.123456789Z"));
    Row row = new Row(time, List.of(time), new Date(time.getTime()), Long.MAX_VALUE);
    assertThat(replay(Codec.json(Row.class), row)).isEqualTo(row);
    assertThat(replay(Codec.json(Timestamp.class), time)).isEqualTo(time);
    assertThat(replay(Codec.json(Date.class), time)).isEqualTo(row.plain());
    assertThat(Fingerprints.portable(new Row(time, null, null, 1)))
        .isEqualTo(Fingerprints.portable(new Row(new Timestamp(time.getTime()), null, null, 1)));
  }

  @Test
  void aGenericWrapperKeepsTheTypeOfItsContent() {
    var paid = new Envelope<Payment>(new Paid(Long.MAX_VALUE));
    assertThat(replay(Codec.json(new TypeReference<Envelope<Payment>>() {}), paid)).isEqualTo(paid);
    var ids = new Envelope<>(List.of(1L, Long.MAX_VALUE));
    assertThat(replay(Codec.json(new TypeReference<Envelope<List<Long>>>() {}), ids))
        .isEqualTo(ids);
  }

  record Slot(DayOfWeek day) {}

  static final class Line {
    int id;
    DayOfWeek day = DayOfWeek.FRIDAY;

    @Override
    public boolean equals(Object other) {
      return other instanceof Line line && line.id == id;
    }

    @Override
    public int hashCode() {
      return id;
    }
  }

  @Test
  void aSetWhoseOrderDiffersBetweenJvmsIsSorted() {
    List<DayOfWeek> days = List.of(DayOfWeek.values());
    List<String> names = days.stream().map(DayOfWeek::name).sorted().toList();
    List<Slot> slots = names.stream().map(DayOfWeek::valueOf).map(Slot::new).toList();
    Map<String, String> byName =
        names.stream().collect(Collectors.toUnmodifiableMap(name -> name, name -> name));
    assertFingerprint(Set.copyOf(names), names);
    assertFingerprint(Collections.unmodifiableSet(Set.copyOf(names)), names);
    assertFingerprint(byName.keySet(), names);
    assertFingerprint(byName.values(), names);
    assertFingerprint(new HashSet<>(days), days);
    assertFingerprint(new HashSet<>(slots), slots);
    assertFingerprint(Set.of(Set.copyOf(names), Set.of("z")), List.of(names, List.of("z")));
  }

  @Test
  void aSetWithAStableOrderKeepsItsFingerprint() {
    Set<Line> lines = new HashSet<>();
    for (int id : new int[] {2, 10}) {
      Line line = new Line();
      line.id = id;
      lines.add(line);
    }
    Set<String> hashed = new HashSet<>(List.of("a", "p"));
    for (Set<?> set :
        List.<Set<?>>of(
            hashed,
            Collections.unmodifiableSet(hashed),
            lines,
            EnumSet.allOf(DayOfWeek.class),
            new LinkedHashSet<>(List.of(DayOfWeek.FRIDAY, DayOfWeek.MONDAY)))) {
      assertFingerprint(set, List.copyOf(set));
    }
  }

  private static void assertFingerprint(Collection<?> given, List<?> order) {
    assertThat(Fingerprints.portable(given))
        .as("%s", given)
        .isEqualTo(Fingerprints.portable(order));
    assertThat(Fingerprints.portable(Map.of("a/b", List.of(1, given))))
        .isEqualTo(Fingerprints.portable(Map.of("a/b", List.of(1, order))));
  }
}
