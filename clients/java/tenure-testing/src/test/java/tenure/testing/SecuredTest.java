package tenure.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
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
import tenure.Acquired;
import tenure.Lease;
import tenure.Name;
import tenure.Tenure;
import tenure.TenureBuilder;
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
  void aClientWithoutACaLearnsThatEitherPortNeedsTls() {
    for (String port : List.of("http", "rpc")) {
      try (Tenure plain = client(port)) {
        assertThat(plain.health().detail())
            .contains("the node needs TLS", "TENURE_CA")
            .doesNotContain("not a Tenure node");
      }
    }
  }

  @Test
  void aNodeWithoutTlsIsNamed() {
    try (TestCluster cluster = TestCluster.start()) {
      Tenure tenure =
          cluster.client(settings ->
              settings
                  .ca(Path.of(ready.get("ca").stringValue()))
                  .dialTimeout(Duration.ofSeconds(30)));
      assertThat(tenure.health().detail()).contains("it does not speak TLS");
    }
  }

  /** Replaces a file as Kubernetes does, by swapping a symlink. */
  private static void swap(Path link, String content) throws IOException {
    Path version =
        Files.writeString(Files.createTempFile(link.getParent(), "version", null), content);
    Files.move(
        Files.createSymbolicLink(link.resolveSibling("next"), version),
        link,
        StandardCopyOption.ATOMIC_MOVE);
  }

  private static String runTenure(String... arguments) throws IOException, InterruptedException {
    ProcessBuilder command =
        new ProcessBuilder(System.getenv().getOrDefault("TENURE_BIN", "tenure"));
    command.command().addAll(List.of(arguments));
    command
        .environment()
        .putAll(
            Map.of(
                "TENURE_ENDPOINTS",
                ready.at("/nodes/0/rpc").stringValue(),
                "TENURE_CA",
                ready.get("ca").stringValue(),
                "TENURE_CREDENTIAL_FILE",
                ready.get("credential_file").stringValue()));
    Process process = command.redirectErrorStream(true).start();
    String output = new String(process.getInputStream().readAllBytes(), UTF_8);
    assertThat(process.waitFor()).as(output).isZero();
    return output;
  }

  private static TenureBuilder builder() {
    return Tenure.builder()
        .ignoreEnvironment()
        .endpoints(ready.at("/nodes/0/http").stringValue())
        .dialTimeout(Duration.ofSeconds(30))
        .timeout(Duration.ofMinutes(1));
  }

  @Test
  void aRotatedCredentialIsUsedAtOnce(@TempDir Path folder) throws Exception {
    Path file = folder.resolve("credential");
    Path issued = folder.resolve("issued");
    runTenure("credential", "create", "--role", "worker:s", "--out", issued.toString());
    swap(file, Files.readString(issued));
    try (Tenure tenure =
            builder().ca(Path.of(ready.get("ca").stringValue())).credentialFile(file).build();
        Lease lease = tenure.lease(Name.of("s", "rotated"))) {
      String id = Files.readString(issued).split("_", -1)[1];
      runTenure("credential", "rotate", id, "--overlap", "0s", "--out", issued.toString());
      swap(file, Files.readString(issued));
      assertThat(lease.complete(null).token()).isEqualTo(lease.token());
    }
  }

  @Test
  void aReplacedCaIsTrusted(@TempDir Path folder) throws Exception {
    Path file = folder.resolve("ca");
    String ca = ready.get("ca").stringValue();
    runTenure("cert", "ca", "--replaces", ca, "--out", folder.resolve("other").toString());
    swap(file, Files.readString(folder.resolve("other/ca.crt")));
    try (Tenure tenure =
        builder()
            .ca(file)
            .credentialFile(Path.of(ready.get("credential_file").stringValue()))
            .build()) {
      assertThat(tenure.health().detail()).contains("its certificate is not accepted");
      swap(file, Files.readString(Path.of(ca)));
      assertThat(tenure.acquire(Name.of("s", "trusted"))).isInstanceOf(Acquired.class);
    }
  }
}
