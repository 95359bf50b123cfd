package tenure.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.math.BigDecimal;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import tenure.Codec;
import tenure.Name;
import tenure.NoResultException;
import tenure.Options;
import tenure.Payload;
import tenure.ResultNotEncodableException;
import tenure.Tenure;
import tools.jackson.databind.json.JsonMapper;

/** A result that does not read back never fails the first caller. */
@Timeout(60)
@ExtendWith(TenureExtension.class)
class ReadBackTest {
  private static final Name NAME = Name.of("s", "k");

  private final List<String> reasons = new CopyOnWriteArrayList<>();
  private Tenure tenure;

  record Details(OffsetDateTime at, Map<String, Object> all) {}

  @BeforeEach
  void connect(TestCluster cluster) {
    tenure = cluster.client(it -> it.resultListener(warning -> reasons.add(warning.reason())));
  }

  private <T> T first(Name name, Codec<T> codec, T value) {
    return tenure.once(name, codec, Options.defaults(), lease -> value).value();
  }

  @Test
  void theSameDataIsStoredWithAWarning() {
    UUID id = UUID.randomUUID();
    var details =
        new Details(
            OffsetDateTime.parse("2024-05-01T14:30+02:00"),
            Map.of("id", id, "at", Instant.EPOCH, "price", new BigDecimal("10.50")));
    for (var codec :
        List.of(Codec.json(Details.class), Codec.json(Details.class, new JsonMapper()))) {
      Name name = Name.of("s", UUID.randomUUID());
      assertThat(first(name, codec, details)).isSameAs(details);
      assertThat(first(name, codec, null).all()).containsEntry("id", id.toString());
    }
    assertThat(reasons).containsExactly("other_type", "other_type");

    assertThatThrownBy(() ->
            tenure.once(
                NAME, Details.class, Options.defaults().strictResults(true), lease -> details))
        .isInstanceOf(ResultNotEncodableException.class);
  }

  @Test
  void aCodecThatCannotDecodeOrLosesDataFailsOnlyDuplicates() {
    Map<String, UnaryOperator<String>> decoders = new LinkedHashMap<>();
    decoders.put("unreadable", text -> text.substring(99));
    decoders.put("not_kept", text -> text.substring(1));
    decoders.forEach((reason, decoder) -> {
      Codec<String> codec =
          new Codec<>() {
            @Override
            public Payload encode(String value) {
              return Payload.ofText(value);
            }

            @Override
            public String decode(Payload payload) {
              return decoder.apply(new String(payload.body(), UTF_8));
            }
          };
      Name name = Name.of("s", reason);
      assertThat(first(name, codec, "paid")).isEqualTo("paid");
      assertThatThrownBy(() -> first(name, codec, "again"))
          .isInstanceOfSatisfying(
              NoResultException.class,
              error -> assertThat(error.code()).isEqualTo("result_" + reason));
    });
    assertThat(reasons).containsExactly("unreadable", "not_kept");
  }
}
