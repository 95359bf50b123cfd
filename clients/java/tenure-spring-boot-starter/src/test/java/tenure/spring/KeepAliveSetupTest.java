package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import tenure.Name;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.shedlock.TenureLockProvider;
import tenure.spring.autoconfigure.TenureAutoConfiguration;
import tenure.spring.autoconfigure.TenureProperties;

/** The manual's beans for ShedLock's keep-alive. tenure-shedlock tests the renewals. */
final class KeepAliveSetupTest {
  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
          .withPropertyValues(
              "tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0),
              "tenure.shedlock.scope=billing")
          .withUserConfiguration(Setup.class, Jobs.class);

  @EnableSchedulerLock(defaultLockAtMostFor = "1m")
  static class Setup {
    @Bean
    TenureLockProvider locks(Tenure client, TenureProperties properties) {
      return new TenureLockProvider(client, properties.shedlock().scope());
    }

    @Bean
    @Primary
    LockProvider keepAlive(TenureLockProvider locks) {
      var threads = new CustomizableThreadFactory("keep-alive-");
      threads.setDaemon(true);
      return new KeepAliveLockProvider(locks, Executors.newScheduledThreadPool(4, threads));
    }
  }

  static class Jobs {
    @SchedulerLock(name = "invoices")
    public void run(Runnable job) {
      job.run();
    }

    @SchedulerLock(name = "short", lockAtMostFor = "29s")
    public void runBriefly() {}
  }

  @Test
  void aJobKeepsItsScopeAndItsToken() {
    application.run(context -> {
      Tenure client = context.getBean(Tenure.class);
      var locks = context.getBean(TenureLockProvider.class);
      long[] tokens = new long[2];
      context
          .getBean(Jobs.class)
          .run(() -> {
            tokens[0] = locks.current("invoices").token();
            var record = client.get(Name.of("billing", "invoices")).orElseThrow();
            tokens[1] = ((StoredRecord.Held) record).token();
          });
      assertThat(tokens[0]).isPositive().isEqualTo(tokens[1]);
    });
  }

  @Test
  void jobsGoThroughTheKeepAlive() {
    application.run(context ->
        assertThatThrownBy(context.getBean(Jobs.class)::runBriefly)
            .hasMessageContaining("KeepAliveLockProvider with lockAtMostFor shorter than PT30S"));
  }
}
