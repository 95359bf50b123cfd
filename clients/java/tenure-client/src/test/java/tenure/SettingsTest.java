package tenure;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tenure.internal.Settings;

class SettingsTest {
  private static final String CREDENTIAL = "tnr_w1_0123456789abcdef";

  private static Settings read(Map<String, String> environment) {
    TenureBuilder builder = Tenure.builder().environment(environment);
    builder.build().close();
    return builder.wire();
  }

  private static void refused(Map<String, String> more, String words) {
    Map<String, String> environment = new HashMap<>(Map.of("TENURE_ENDPOINTS", "node.invalid:1"));
    environment.putAll(more);
    assertThatThrownBy(() -> read(environment))
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining(words)
        .hasMessageNotContaining("0123456789");
  }

  @Test
  void variablesAreTrimmedAndEmptyOnesAreNotSet(@TempDir Path folder) throws IOException {
    Path file =
        Files.writeString(
            folder.resolve("credential"), CREDENTIAL + "\r\n", StandardCharsets.UTF_16);
    Settings settings =
        read(
            Map.of(
                "TENURE_ENDPOINTS",
                "node.invalid:1",
                "TENURE_CA",
                "",
                "TENURE_CREDENTIAL",
                " ",
                "TENURE_CREDENTIAL_FILE",
                file + "\n",
                "TENURE_REGION",
                "eu\r"));
    assertThat(settings.credential().get()).isEqualTo(CREDENTIAL);
    assertThat(settings.region()).isEqualTo("eu");
    assertThat(settings.toString()).doesNotContain(CREDENTIAL);
  }

  @Test
  void aBadSettingIsRefusedWithItsCause(@TempDir Path folder) throws IOException {
    String two =
        Files.writeString(folder.resolve("two"), CREDENTIAL + "\n" + CREDENTIAL).toString();
    String cut =
        Files.writeString(folder.resolve("cut"), "-----BEGIN CERTIFICATE-----\nQQ").toString();
    refused(Map.of("TENURE_ENDPOINTS", " , "), "pass an address, or set TENURE_ENDPOINTS");
    refused(Map.of("TENURE_REGION", "EU"), "region: must be 1 to 63 characters");
    refused(Map.of("TENURE_CREDENTIAL", "Bearer " + CREDENTIAL), "tnr_ID_SECRET");
    refused(Map.of("TENURE_CREDENTIAL_FILE", two), two + " must have one line");
    refused(Map.of("TENURE_CREDENTIAL_FILE", two + "x"), two + "x cannot be read: no such file");
    refused(Map.of("TENURE_CA", two), two + " is not a PEM certificate file");
    refused(Map.of("TENURE_CA", cut), cut + " has a damaged certificate");
    refused(Map.of("TENURE_CA", folder.toString()), "cannot be read");
    refused(
        Map.of("TENURE_CREDENTIAL", CREDENTIAL, "TENURE_ENDPOINTS", "http://node.invalid"),
        "a credential is not sent over http://");
  }

  @Test
  void aBadOptionIsRefusedAtOnce() {
    assertThatThrownBy(() -> Options.defaults().lease(Duration.ofSeconds(-1)))
        .hasMessage("lease: must not be negative");
    assertThatThrownBy(() -> Options.defaults().waitUpTo(Duration.ofDays(2)))
        .hasMessage("wait: must be at most 86400000 ms");
  }
}
