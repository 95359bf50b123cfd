package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.mockito.ArgumentMatchers.any;
import static org.mockito.Mockito.atLeastOnce;
import static org.mockito.Mockito.spy;
import static org.mockito.Mockito.verify;

import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.test.context.bean.override.mockito.MockitoSpyBean;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Receipts;
import tenure.Tenure;
import tenure.spring.autoconfigure.TenureAutoConfiguration;
import tenure.spring.web.IdempotencyFilter;

/** An application's own tests can spy on its transaction manager while receipts are on. */
@SpringBootTest(
    classes = SpiedManagerTest.Application.class,
    webEnvironment = SpringBootTest.WebEnvironment.NONE,
    properties = "tenure.idempotency.receipt=true")
final class SpiedManagerTest {
  @Configuration(proxyBeanMethods = false)
  @ImportAutoConfiguration(TenureAutoConfiguration.class)
  static class Application {
    @Bean
    static JdbcTransactionManager transactionManager() {
      String port = System.getenv("TENURE_TEST_POSTGRESQL_PORT");
      return new JdbcTransactionManager(
          new DriverManagerDataSource(
              "jdbc:postgresql://127.0.0.1:" + port + "/tenure?user=tenure"));
    }
  }

  @MockitoSpyBean JdbcTransactionManager manager;
  @Autowired Tenure client;

  @DynamicPropertySource
  static void cluster(DynamicPropertyRegistry settings) {
    InShop.cluster(settings);
  }

  @Test
  void aSpyBeanSeesTheCommitAndTemplatesAreStillChecked() throws Exception {
    new JdbcTemplate(manager.getDataSource()).execute(Receipts.schema("postgresql"));
    var template = new TransactionTemplate(manager);

    var filter =
        IdempotencyFilter.builder(client, "store")
            .principal(request -> "ada")
            .receipt(true)
            .transactionManager(() -> manager)
            .build();

    var request = InStore.request(UUID.randomUUID().toString());
    assertThat(InStore.send(filter, request, lease -> template.execute(status -> "paid")))
        .isEqualTo("200 paid");

    verify(manager, atLeastOnce()).commit(any());
    template.setIsolationLevel(TransactionDefinition.ISOLATION_SERIALIZABLE);
    var second = InStore.request(UUID.randomUUID().toString());
    assertThatThrownBy(
            () -> InStore.send(filter, second, lease -> template.execute(status -> "paid")))
        .hasMessageContaining("needs the isolation level SERIALIZABLE");
  }

  @Test
  void aBeanThatIsASpyFromTheStartIsKept() {
    var own = spy(Application.transactionManager());
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
        .withBean(JdbcTransactionManager.class, () -> own)
        .withPropertyValues(
            "tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0),
            "tenure.idempotency.receipt=true")
        .run(context -> assertThat(context).getBean(JdbcTransactionManager.class).isSameAs(own));
  }
}
