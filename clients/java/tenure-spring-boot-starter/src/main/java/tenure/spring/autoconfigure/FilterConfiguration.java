package tenure.spring.autoconfigure;

import static java.util.Objects.requireNonNullElse;

import jakarta.servlet.DispatcherType;
import jakarta.servlet.MultipartConfigElement;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.boot.web.servlet.ServletListenerRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.transaction.PlatformTransactionManager;
import tenure.InvalidArgumentException;
import tenure.Tenure;
import tenure.internal.spring.ReceiptSettings;
import tenure.spring.web.IdempotencyFilter;
import tenure.spring.web.IdempotencyFilterCustomizer;

@Configuration(proxyBeanMethods = false)
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@ConditionalOnProperty("tenure.idempotency.service")
final class FilterConfiguration {

  @Bean
  @ConditionalOnMissingBean
  IdempotencyFilter idempotencyFilter(
      Tenure client,
      TenureProperties properties,
      ObjectProvider<MultipartConfigElement> multipart,
      ObjectProvider<PlatformTransactionManager> managers,
      ObjectProvider<IdempotencyFilterCustomizer> customizers) {
    TenureProperties.Idempotency settings = properties.idempotency();
    var filter =
        IdempotencyFilter.builder(client, settings.service())
            .optional(settings.optional())
            .strict(settings.strict())
            .allowAnonymous(settings.allowAnonymous())
            .anyHost(settings.anyHost())
            .returnEarly(settings.returnEarly())
            .receipt(settings.receipt())
            .receiptOptions(
                ReceiptSettings.of(
                    requireNonNullElse(properties.receiptSchema(), ""), settings.isolation()))
            .rollbackOnError(settings.rollbackOnError())
            .fallback(settings.fallback().enabled())
            .transactionManager(() -> transactionManager(managers));
    Given.apply("idempotency.header", settings.header(), filter::header);
    Given.apply("idempotency.exclude", settings.exclude(), filter::exclude);
    Given.apply("idempotency.receipt-exclude", settings.receiptExclude(), filter::receiptExclude);
    Given.apply(
        "idempotency.disconnect-timeout", settings.disconnectTimeout(), filter::disconnectTimeout);
    Given.apply("idempotency.on-error", settings.onError(), filter::onError);
    Given.apply(
        "idempotency.discard-unsaved-changes",
        settings.discardUnsavedChanges(),
        filter::discardUnsavedChanges);
    Given.apply(
        "idempotency.transaction-limit", settings.transactionLimit(), filter::transactionLimit);
    Given.apply("idempotency.queue-timeout", settings.queueTimeout(), filter::queueTimeout);
    Given.apply("idempotency.methods", settings.methods(), filter::methods);
    Given.apply("idempotency.lease", settings.lease(), filter::lease);
    Given.apply("idempotency.ttl", settings.ttl(), filter::ttl);
    Given.apply("idempotency.wait-up-to", settings.waitUpTo(), filter::waitUpTo);
    Given.apply("idempotency.retry-after", settings.retryAfter(), filter::retryAfter);
    Given.apply(
        "idempotency.request-limit",
        settings.requestLimit(),
        size -> filter.requestLimit(size.toBytes()));
    Given.apply(
        "idempotency.response-limit",
        settings.responseLimit(),
        size -> filter.responseLimit(size.toBytes()));
    Given.apply("idempotency.running-limit", settings.runningLimit(), filter::runningLimit);
    Given.apply(
        "idempotency.unstored-headers", settings.unstoredHeaders(), filter::unstoredHeaders);
    multipart.ifUnique(filter::multipart);
    customizers.orderedStream().forEach(customizer -> customizer.customize(filter));
    return filter.build();
  }

  private static PlatformTransactionManager transactionManager(
      ObjectProvider<PlatformTransactionManager> managers) {
    PlatformTransactionManager manager = managers.getIfAvailable();
    if (manager == null) {
      // Spring's own report of a missing bean names neither Tenure nor the setting.
      throw new InvalidArgumentException(
          "receipt",
          "needs a PlatformTransactionManager for JDBC or JPA, and the application has none. In a"
              + " test without a database, set tenure.idempotency.receipt=false");
    }
    return manager;
  }

  @Bean
  FilterRegistrationBean<IdempotencyFilter> idempotencyFilterRegistration(
      IdempotencyFilter filter, TenureProperties properties) {
    for (String pattern : properties.idempotency().urlPatterns()) {
      // A container takes /api/** for an exact path, so the filter would cover nothing.
      if (!pattern.matches("(/[^*{]*)?/\\*|/[^*{]*|\\*\\.[^*/]+")) {
        throw new InvalidArgumentException(
            "tenure.idempotency.url-patterns",
            "takes servlet patterns, such as /orders or /api/*, not " + pattern);
      }
    }
    var registration = new FilterRegistrationBean<>(filter);
    registration.setUrlPatterns(properties.idempotency().urlPatterns());
    registration.setOrder(properties.idempotency().order());
    registration.setDispatcherTypes(DispatcherType.REQUEST);
    return registration;
  }

  /** A request that holds a record may go on at any path, such as that of an error page. */
  @Bean
  FilterRegistrationBean<IdempotencyFilter> idempotencyFilterResumption(
      IdempotencyFilter filter, TenureProperties properties) {
    var registration = new FilterRegistrationBean<>(filter);
    registration.setName("idempotencyFilterResumption");
    registration.setOrder(properties.idempotency().order());
    registration.setDispatcherTypes(
        DispatcherType.FORWARD, DispatcherType.ASYNC, DispatcherType.ERROR);
    return registration;
  }

  @Bean
  ServletListenerRegistrationBean<IdempotencyFilter> idempotencyListenerRegistration(
      IdempotencyFilter filter) {
    return new ServletListenerRegistrationBean<>(filter);
  }
}
