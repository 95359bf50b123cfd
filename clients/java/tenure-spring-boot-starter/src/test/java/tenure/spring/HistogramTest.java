package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.micrometer.core.instrument.Meter;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.distribution.DistributionStatisticConfig;
import io.micrometer.core.instrument.distribution.pause.PauseDetector;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.micrometer.metrics.autoconfigure.MetricsAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import tenure.Name;
import tenure.Tenure;
import tenure.spring.autoconfigure.TenureAutoConfiguration;

/** The setting that the manual names gives the timers their buckets. */
final class HistogramTest {
  /** Counts the buckets that a registry such as Prometheus's would publish. */
  private static final class Registry extends SimpleMeterRegistry {
    final Map<String, Integer> buckets = new ConcurrentHashMap<>();

    @Override
    protected Timer newTimer(
        Meter.Id id, DistributionStatisticConfig config, PauseDetector pauses) {
      buckets.put(id.getName(), config.getHistogramBuckets(true).size());
      return super.newTimer(id, config, pauses);
    }
  }

  private static Map<String, Integer> buckets(String... settings) {
    Registry registry = new Registry();
    new ApplicationContextRunner()
        .withConfiguration(
            AutoConfigurations.of(TenureAutoConfiguration.class, MetricsAutoConfiguration.class))
        .withBean(Registry.class, () -> registry)
        .withPropertyValues("tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0))
        .withPropertyValues(settings)
        .run(it -> it.getBean(Tenure.class).once(Name.of("timed", UUID.randomUUID()), lease -> {}));
    assertThat(registry.buckets)
        .containsOnlyKeys("tenure.client.wait.duration", "tenure.client.action.duration");
    return registry.buckets;
  }

  @Test
  void theTimersHaveBucketsOnlyOnRequest() {
    assertThat(buckets().values()).containsOnly(0);
    assertThat(
            buckets("management.metrics.distribution.percentiles-histogram.tenure.client=true")
                .values())
        .allMatch(count -> count > 10);
  }
}
