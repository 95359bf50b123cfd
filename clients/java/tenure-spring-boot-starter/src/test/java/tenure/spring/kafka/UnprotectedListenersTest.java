package tenure.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.zaxxer.hikari.metrics.dropwizard.CodahaleMetricsTrackerFactory;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ShareKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultShareConsumerFactory;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import tenure.spring.Idempotent;
import tenure.spring.autoconfigure.TenureAutoConfiguration;

/** The warnings at startup. No listener starts, so no broker is needed. */
@ExtendWith(OutputCaptureExtension.class)
final class UnprotectedListenersTest {
  @EnableAsync
  static class Methods {
    @Bean
    static ShareKafkaListenerContainerFactory<String, String> sharing() {
      return new ShareKafkaListenerContainerFactory<>(new DefaultShareConsumerFactory<>(Map.of()));
    }

    @KafkaListener(id = "shared", topics = "t", containerFactory = "sharing", autoStartup = "false")
    public void shared(String order) {}

    @KafkaListener(id = "plain", topics = "t", autoStartup = "false")
    public void plain(String order) {}

    @Async
    @KafkaListener(id = "annotated", topics = "t", autoStartup = "false")
    public void annotated(String order) {}
  }

  @Async
  static class WholeClass {
    @KafkaListener(id = "inherited", topics = "t", autoStartup = "false")
    public void inherited(String order) {}

    @KafkaListener(id = "future", topics = "t", autoStartup = "false")
    public CompletableFuture<Void> future(String order) {
      return CompletableFuture.completedFuture(null);
    }

    public void noListener() {}
  }

  @Test
  void shareConsumersAndVoidAsyncListenersArePointedToConsume(CapturedOutput log) {
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(TenureAutoConfiguration.class, KafkaAutoConfiguration.class))
        .withUserConfiguration(Methods.class, WholeClass.class)
        .withPropertyValues("tenure.endpoints=127.0.0.1:1")
        .run(context -> assertThat(context).hasNotFailed());
    assertThat(log.getAll().lines().filter(line -> line.contains("use Tenure.consume")))
        .map(line -> line.replaceAll(".*[ $](\\S+ \\S+|\\S+\\.\\S+) gets no redelivery.*", "$1"))
        .containsExactlyInAnyOrder("consumer shared", "Methods.annotated", "WholeClass.inherited");
  }

  static class AsyncAndIdempotent {
    @Async
    @KafkaListener(topics = "t", autoStartup = "false")
    @Idempotent(scope = "mail", key = "#order")
    public void confirm(String order) {}
  }

  static class SharedAndIdempotent {
    @KafkaListener(topics = "t", containerFactory = "sharing", autoStartup = "false")
    @Idempotent(scope = "mail", key = "#order")
    public void confirm(String order) {}
  }

  @ParameterizedTest
  @ValueSource(classes = {AsyncAndIdempotent.class, SharedAndIdempotent.class})
  void suchAListenerCannotBeIdempotent(Class<?> listener) {
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(TenureAutoConfiguration.class, KafkaAutoConfiguration.class))
        .withUserConfiguration(Methods.class, listener)
        .withPropertyValues("tenure.endpoints=127.0.0.1:1")
        .run(context ->
            assertThat(context).getFailure().hasStackTraceContaining("call Tenure.consume"));
  }

  static class Optionals {
    @Bean
    @Lazy
    static CodahaleMetricsTrackerFactory metrics() {
      throw new AssertionError("the bean is never used");
    }
  }

  @Test
  void aLazyBeanMayNameAClassOfAnAbsentLibrary() {
    assertThatThrownBy(CodahaleMetricsTrackerFactory.class::getDeclaredMethods)
        .isInstanceOf(NoClassDefFoundError.class);
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(TenureAutoConfiguration.class, KafkaAutoConfiguration.class))
        .withUserConfiguration(WholeClass.class, Optionals.class)
        .withPropertyValues("tenure.endpoints=127.0.0.1:1")
        .run(context -> assertThat(context).hasNotFailed());
  }
}
