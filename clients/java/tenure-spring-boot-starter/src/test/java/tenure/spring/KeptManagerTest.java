package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.mockito.Mockito.spy;

import example.store.Purchases;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.spring.autoconfigure.TenureAutoConfiguration;

/** A configuration keeps the transaction manager that the starter replaces with a subclass. */
final class KeptManagerTest extends InStore {
  @Autowired EntityManagerFactory factory;

  private record Wrapper(UnaryOperator<Object> wrap) implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
      return bean instanceof JpaTransactionManager ? wrap.apply(bean) : bean;
    }
  }

  private static Object wrap(String how, Object bean) {
    ProxyFactory proxies = new ProxyFactory(bean);
    return switch (how) {
      case "spied" -> spy(bean);
      case "proxied" -> proxies.getProxy();
      default -> bean;
    };
  }

  @ParameterizedTest
  @ValueSource(strings = {"plain", "spied", "proxied"})
  void aRollbackLeavesNoRow(String how) {
    // Unlike the constructor with a factory, the setter leaves the initialization to Spring.
    var kept = new JpaTransactionManager();
    kept.setEntityManagerFactory(factory);
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
        .withBean(PlatformTransactionManager.class, () -> kept)
        .withBean(Wrapper.class, () -> new Wrapper(bean -> wrap(how, bean)))
        .withPropertyValues(
            "tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0),
            "tenure.idempotency.receipt=true")
        .run(context -> {
          writeAndRollBack(kept);
          writeAndRollBack(context.getBean(PlatformTransactionManager.class));
          assertThat(rows()).isZero();
        });
  }

  @Test
  void aRequestRefusesTheKeptManagerInsteadOfDiscardingItsChanges() {
    var kept = new JpaTransactionManager(factory);
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
        .withBean(PlatformTransactionManager.class, () -> kept)
        .withPropertyValues(
            "tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0),
            "tenure.idempotency.receipt=true")
        .run(context -> {
          var bean = context.getBean(PlatformTransactionManager.class);
          var filter = filter(client).transactionManager(() -> bean).build();
          var template = new TransactionTemplate(kept);
          assertThatThrownBy(
                  () -> send(filter, request(key), lease -> template.execute(status -> 1)))
              .hasMessageContaining("inject the bean");
        });
  }

  @Test
  void aMethodsReceiptRefusesATemplatesHigherLevelWithoutTheFilter() {
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
        .withBean(PlatformTransactionManager.class, () -> new JpaTransactionManager(factory))
        .withBean(
            EntityManager.class,
            () -> SharedEntityManagerCreator.createSharedEntityManager(factory))
        .withBean(Purchases.class)
        .withPropertyValues("tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0))
        .run(context -> {
          var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
          template.setIsolationLevel(TransactionDefinition.ISOLATION_SERIALIZABLE);
          Purchases service = context.getBean(Purchases.class);
          assertThatThrownBy(() ->
                  service.once(key, new Purchases.Order(1), () -> template.execute(status -> 1L)))
              .hasMessageContaining("SERIALIZABLE");
        });
  }

  private void writeAndRollBack(PlatformTransactionManager with) {
    new TransactionTemplate(with)
        .executeWithoutResult(status -> {
          db.update("insert into purchase (name, cents) values (?, 1)", key);
          status.setRollbackOnly();
        });
  }
}
