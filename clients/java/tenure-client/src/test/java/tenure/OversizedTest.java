package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Results that exceed the cluster's maximum result size. */
@Timeout(60)
class OversizedTest {
  @Test
  void theListenerHearsOfAResultThatTheClusterHasNotKept() throws IOException {
    List<ResultWarning> warnings = new CopyOnWriteArrayList<>();
    try (FakeNode node = new FakeNode();
        Tenure tenure =
            Tenure.builder()
                .ignoreEnvironment()
                .endpoints(node.address())
                .resultListener(warnings::add)
                .build()) {
      node.answer(
          "/v1/complete",
          200,
          "{\"outcome\":\"completed\",\"token\":7,\"completed_ms\":1,\"expires_ms\":2,"
              + "\"not_kept\":{\"size\":5000,\"limit\":4096},"
              + FakeNode.AT
              + "}");
      tenure.once(Name.of("s", "k"), lease -> {});
    }
    assertThat(warnings).extracting(ResultWarning::reason).containsExactly("not_kept");
    assertThat(warnings.get(0).toString()).startsWith("s: ").contains("4096 bytes");
  }
}
