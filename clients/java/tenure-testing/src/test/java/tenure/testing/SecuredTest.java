package tenure.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tenure.Name;
import tenure.Tenure;
import tenure.UnauthenticatedException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** A real node with TLS and credentials. */
@Timeout(120)
class SecuredTest {
  private static Process dev;
  private static JsonNode ready;

  @BeforeAll
  static void start(@TempDir Path folder) throws IOException {
    // Another program may have a port.
    for (int tries = 0; ready == null && tries < 10; tries++) {
      String base = Integer.toString(ThreadLocalRandom.current().nextInt(24000, 25000));
      dev =
          new ProcessBuilder(
                  System.getenv().getOrDefault("TENURE_BIN", "tenure"),
                  "dev",
                  "--secure",
                  "--nodes=1",
                  "--output=json",
                  "--base-port",
                  base,
                  "--data-dir",
                  folder.resolve(base).toString())
              .redirectError(ProcessBuilder.Redirect.DISCARD)
              .start();
      String line = dev.inputReader(UTF_8).readLine();
      ready = line == null ? null : new JsonMapper().readTree(line);
    }
  }

  @AfterAll
  static void stop() {
    dev.destroy();
    dev.onExit().join();
  }

  private static Tenure client(String port, String... variables) {
    Map<String, String> environment = new HashMap<>();
    environment.put("TENURE_ENDPOINTS", ready.at("/nodes/0/" + port).stringValue());
    for (String variable : variables) {
      environment.put(
          "TENURE_" + variable.toUpperCase(Locale.ROOT), ready.get(variable).stringValue());
    }
    return Tenure.builder()
        .environment(environment)
        .dialTimeout(Duration.ofSeconds(30))
        .timeout(Duration.ofMinutes(1))
        .build();
  }

  @Test
  void aCaAndACredentialAreAllThatEitherPortNeeds() {
    for (String port : List.of("http", "rpc")) {
      try (Tenure tenure = client(port, "ca", "credential_file")) {
        assertThat(tenure.once(Name.of("s", port), String.class, lease -> "sent").value())
            .isEqualTo("sent");
      }
    }
  }

  @Test
  void whatIsMissingIsNamed() {
    try (Tenure anonymous = client("http", "ca");
        Tenure distrustful = client("http", "credential_file");
        Tenure plain = client("http")) {
      assertThatThrownBy(() -> anonymous.acquire(Name.of("s", "k")))
          .isInstanceOf(UnauthenticatedException.class);
      assertThat(distrustful.health().detail()).contains("its certificate is not accepted");
      assertThat(plain.health().detail()).contains("TLS");
    }
  }

  @Test
  void aNodeWithoutTlsIsNamed() {
    try (TestCluster cluster = TestCluster.start()) {
      Tenure tenure =
          cluster.client(
              settings ->
                  settings
                      .ca(Path.of(ready.get("ca").stringValue()))
                      .dialTimeout(Duration.ofSeconds(30)));
      assertThat(tenure.health().detail()).contains("it does not speak TLS");
    }
  }
}
