package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Map;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.util.TestPropertyValues;
import tenure.TenureBuilder;
import tenure.spring.autoconfigure.TenureAutoConfiguration;
import tenure.spring.autoconfigure.TenureCustomizer;

/** Which CA the client uses. The files do not exist, so the error names the one that it reads. */
final class CaSettingTest {
  private static ApplicationContextRunner with(TenureCustomizer customizer) {
    return new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
        .withBean("own", TenureCustomizer.class, () -> customizer)
        .withPropertyValues("tenure.endpoints=127.0.0.1:1");
  }

  private static void assertReads(String file, TenureCustomizer customizer) {
    with(customizer)
        .withPropertyValues("tenure.ca=setting.pem")
        .run(context -> assertThat(context).getFailure().hasMessageContaining(file));
  }

  @Test
  void theSettingOutlastsTheEnvironment() {
    assertReads("setting.pem", TenureBuilder::ignoreEnvironment);
    assertReads("setting.pem", client -> client.environment(Map.of("TENURE_REGION", "eu")));
  }

  @Test
  void aCustomizerCanStillOverrideTheSetting() throws Exception {
    assertReads("own.pem", client -> client.environment(Map.of("TENURE_CA", "own.pem")));
    SSLContext own = SSLContext.getDefault();
    with(client -> client.sslContext(own))
        .withPropertyValues("tenure.ca=setting.pem")
        .run(context -> assertThat(context).hasNotFailed());
  }

  @Test
  void theVariableIsStillIgnored() {
    var variable = TestPropertyValues.of("TENURE_CA=variable.pem");
    var type = TestPropertyValues.Type.SYSTEM_ENVIRONMENT;
    with(client -> {})
        .withInitializer(context -> variable.applyTo(context.getEnvironment(), type))
        .run(context -> assertThat(context).getFailure().hasMessageContaining("variable.pem"));
    with(TenureBuilder::ignoreEnvironment)
        .withInitializer(context -> variable.applyTo(context.getEnvironment(), type))
        .run(context -> assertThat(context).hasNotFailed());
  }
}
