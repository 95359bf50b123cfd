package tenure.spring.autoconfigure;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import java.util.Locale;
import java.util.regex.Pattern;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import tenure.CallReport;
import tenure.Event;
import tenure.ResultWarning;
import tenure.spring.web.IdempotencyFilterCustomizer;

/**
 * Reports the standard client metrics to Micrometer. An idempotent method counts as the operation
 * {@code once}, with the outcome {@code not_recorded} if its transaction rolls back after it
 * returns. The filter's scope is its service. The starter adds these meters:
 *
 * <ul>
 *   <li>{@code tenure.actions}, by scope and outcome: the events {@code ran}, {@code replayed},
 *       {@code took_over} and {@code lost}, also of batches and leases.
 *   <li>{@code tenure.requests}, by route and outcome: the filter's {@code ran}, {@code replayed}
 *       and error codes. The route is the template of Spring MVC's mapping, or empty.
 *   <li>{@code tenure.waits}, by scope: the duration of calls that were allowed to wait.
 *   <li>{@code tenure.fallbacks}, by scope: calls that were admitted without the cluster.
 *   <li>{@code tenure.result.warnings}, by scope and reason: results that did not read back, or
 *       were not recorded after an early return.
 * </ul>
 */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(MeterRegistry.class)
final class MetricsConfiguration {
  /** The filter has a scope for each principal, which would be a time series for each. */
  private static final Pattern PRINCIPAL = Pattern.compile("\\.[0-9a-f]{64}$");

  /** Filters are made early, and asking for the registry then would bypass its customizers. */
  private final CompositeMeterRegistry meters = new CompositeMeterRegistry();

  @Bean
  MeterBinder tenureMeters() {
    return meters::add;
  }

  @Bean
  TenureCustomizer tenureEventCounter() {
    return client ->
        client
            .listener(this::count)
            .callListener(this::countCall)
            .resultListener(this::countWarning)
            .fallbackListener(
                scope -> meters.counter("tenure.fallbacks", "scope", tagOf(scope)).increment());
  }

  @Bean
  IdempotencyFilterCustomizer tenureRequestCounter() {
    return filter ->
        filter.routeListener((route, outcome) ->
            meters.counter("tenure.requests", "outcome", outcome, "route", route).increment());
  }

  private static String tagOf(String scope) {
    return PRINCIPAL.matcher(scope).replaceFirst("");
  }

  /** The names and tags are those of the other clients' OpenTelemetry metrics. */
  private void countCall(CallReport call) {
    Tags tags = Tags.of("tenure.operation", call.operation(), "tenure.scope", tagOf(call.scope()));
    meters.timer("tenure.client.wait.duration", tags).record(call.waitDuration());
    call.actionDuration()
        .ifPresent(time -> meters.timer("tenure.client.action.duration", tags).record(time));
    // Prometheus needs the same tags on each series of a meter, so false and an empty route are not
    // left out.
    Tags outcome =
        tags.and("tenure.outcome", call.outcome())
            .and("route", call.route())
            .and("tenure.took_over", Boolean.toString(call.tookOver()));
    meters.counter("tenure.client.calls", outcome).increment();
  }

  private void countWarning(ResultWarning warning) {
    meters
        .counter(
            "tenure.result.warnings", "scope", tagOf(warning.scope()), "reason", warning.reason())
        .increment();
  }

  private void count(Event event) {
    String scope = tagOf(event.scope());
    if (event.kind() == Event.Kind.WAITED) {
      meters.timer("tenure.waits", "scope", scope).record(event.waited());
    } else {
      String outcome = event.kind().name().toLowerCase(Locale.ROOT);
      meters.counter("tenure.actions", "scope", scope, "outcome", outcome).increment();
    }
  }
}
