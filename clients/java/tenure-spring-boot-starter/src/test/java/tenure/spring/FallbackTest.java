package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static tenure.spring.InShop.CLUSTER;

import com.sun.net.httpserver.HttpServer;
import example.store.Purchases.Order;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.FingerprintMismatchException;
import tenure.Fingerprints;
import tenure.Lease;
import tenure.Name;
import tenure.Options;
import tenure.TenureBuilder;
import tenure.UnavailableException;
import tenure.spring.InShop.State;
import tenure.spring.web.IdempotencyFilter;
import tenure.testing.Fault;
import tenure.testing.Operation;
import tools.jackson.databind.json.JsonMapper;

/** Requests and methods that run on their receipts alone. */
final class FallbackTest extends InStore {
  private static final Duration LONG = Duration.ofHours(1);
  private static final Order ORDER = new Order(1);

  private IdempotencyFilter filter() {
    return filter(client).fallback(true).build();
  }

  private IdempotencyFilter filter(UnaryOperator<TenureBuilder> settings) {
    return filter(CLUSTER.client(settings)).fallback(true).build();
  }

  private static long outage() {
    return CLUSTER.fault(Fault.answer("storage_full").on(Operation.ACQUIRE).always());
  }

  @Test
  void aRequestRunsOnceAndALaterRetryCompletesItsRecord(CapturedOutput log) throws Exception {
    outage();
    assertThat(buy(filter(client).build(), key)).contains("store_unreachable");
    String first =
        send(
            filter(),
            request(key),
            lease -> {
              assertThat(lease.mayHaveRun()).isTrue();
              lease.check();
              assertThatThrownBy(lease::token).isInstanceOf(UnavailableException.class);
              assertThatThrownBy(lease::release).isInstanceOf(UnavailableException.class);
              assertThatThrownBy(() ->
                      client.once(Name.of("mail", key), Options.defaults().join(false), mail -> {}))
                  .hasMessageContaining("storage_full");
              // The limit is 1, and nested calls do not count.
              return lease.transaction(
                  pool,
                  Long.class,
                  connection -> purchases.once(key, ORDER, () -> purchases.add(key)));
            });
    assertThat(first).startsWith("200").isEqualTo(buy(filter(), key));
    heal();
    assertThat(buy(filter(), key)).isEqualTo(first);
    assertThat(InShop.state(client, filter().nameOf("ada", key))).isEqualTo(State.COMPLETE);
    assertThat(rows()).isOne();
    assertThat(log).contains("fall back to their receipts: storage_full");
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          429 | overloaded        | cause  | slow_disk                  | 200
          503 | no_leader         | cause  | no_quorum                  | 200
          503 | restoring         | detail | hold                       | 200
          429 | overloaded        | cause  | rate_limit                 | its rate limit
          429 | overloaded        | detail | without a valid credential | store_unreachable
          429 | quota_exceeded    | detail | rate                       | its quota
          401 | unauthenticated   | detail | revoked                    | store_unreachable
          403 | permission_denied | detail | acquire                    | store_unreachable
          """)
  void onlyAnOutageFallsBack(int status, String code, String field, String value, String expected)
      throws Exception {
    byte[] problem =
        JsonMapper.shared()
            .writeValueAsBytes(Map.of("outcome", "refused", "code", code, field, value));
    HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext(
        "/",
        exchange -> {
          try (exchange) {
            // Beyond the timeout, so the client gives up at once.
            exchange.getResponseHeaders().add("Retry-After", "9999");
            exchange.sendResponseHeaders(status, problem.length);
            exchange.getResponseBody().write(problem);
          }
        });
    node.start();
    Duration timeout = code.equals("no_leader") ? Duration.ofMillis(200) : LONG;
    try {
      var filter =
          filter(settings ->
              settings
                  .endpoints("127.0.0.1:" + node.getAddress().getPort())
                  .fallbackTimeout(timeout));
      assertThat(buy(filter, key)).contains(expected);
    } finally {
      node.stop(0);
    }
  }

  @Test
  void anOpenBreakerSkipsTheClusterUpToTheLimit() throws Exception {
    var filter =
        filter(settings -> settings.fallbackTimeout(LONG).fallbackCooldown(LONG).fallbackLimit(2));
    long fault = outage();
    send(
        filter,
        request(key),
        first -> {
          assertThat(buy(filter, key)).contains("too_many_running");
          var second =
              threads.submit(() -> send(filter, request(key + 2), lease -> buy(filter, key + 3)));
          assertThat(second.get()).startsWith("200 503").contains("too_many_running");
          return "";
        });
    assertThat(buy(filter, key + 3)).startsWith("200");
    // The first request, and the request beyond the limit.
    assertThat(CLUSTER.fired(fault)).isEqualTo(2);
  }

  @Test
  void aFailedRecordingOpensTheBreakerAndARetryReadsTheReceipt() throws Exception {
    var filter = filter(settings -> settings.fallbackTimeout(LONG).fallbackCooldown(LONG));
    CLUSTER.fault(Fault.answer("storage_full").on(Operation.COMPLETE).always());
    String first = buy(filter, key);
    assertThat(send(filter, request(key + 2), Lease::isFallback)).isEqualTo("200 true");

    assertThat(buy(filter(client).build(), key)).contains("in_progress");
    assertThat(buy(filter(client).fallback(true).waitUpTo(LONG).build(), key))
        .startsWith("200")
        .isEqualTo(first);
  }

  @Test
  void aFinishedReceiptHasTheLastWordAlsoWithAnEarlierFingerprint() throws Exception {
    Function<String, MockHttpServletRequest> upload =
        type -> {
          var request = request(key);
          request.setContentType(type);
          request.setContent(new byte[] {'-', '-', 'b'});
          return request;
        };
    String multipart = "multipart/mixed; boundary=b";
    outage();
    send(filter(), upload.apply("text/plain"), lease -> "first");
    assertThat(send(filter(), upload.apply(multipart), null)).isEqualTo("200 first");
    heal();
    try (Lease other =
        client.lease(filter().nameOf("ada", key), Options.defaults().fingerprint("f".repeat(64)))) {
      assertThat(send(filter(), upload.apply(multipart), null)).isEqualTo("200 first");
      other.complete(null);
    }
    assertThat(send(filter(), upload.apply(multipart), null)).isEqualTo("200 first");
    assertThat(buy(filter(), key)).contains("key_reused");
  }

  @Test
  void aDuplicateOfARunningRequestGets409() throws Exception {
    assertThat(send(filter(), request(key), lease -> buy(filter(), key))).startsWith("200 409");
  }

  @Test
  void aMethodFallsBackAlsoInItsCallersTransaction(@Autowired MeterBinder binder) {
    var meters = new SimpleMeterRegistry();
    binder.bindTo(meters);
    outage();
    Supplier<Long> call = () -> purchases.once(key, ORDER, () -> purchases.add(key));
    var caller = new TransactionTemplate(manager);
    caller.executeWithoutResult(status -> {
      assertThat(call.get()).isPositive();
      status.setRollbackOnly();
    });
    Long first = caller.execute(status -> call.get());
    assertThat(call.get()).isEqualTo(first);
    assertThat(rows()).isOne();
    assertThat(meters.counter("tenure.fallbacks", "scope", "purchases").count()).isEqualTo(3);
  }

  @Test
  void aLostLeaseFailsNothing() throws Exception {
    CLUSTER.fault(Fault.steal().on(Operation.COMPLETE).always());
    assertThat(buy(filter(), key)).startsWith("200");
    assertThat(purchases.once(key, ORDER, () -> purchases.add(key))).isPositive();
    assertThat(rows()).isEqualTo(2);
  }

  @Test
  void aFingerprintHasAllDigitsOfALargeId() {
    assertThat(purchases.once(key, new Order(Long.MAX_VALUE), () -> 7L)).isEqualTo(7);
    assertThatThrownBy(() -> purchases.once(key, new Order(Long.MAX_VALUE - 1), null))
        .isInstanceOf(FingerprintMismatchException.class);
    assertThat(Fingerprints.of(ORDER)).isEqualTo(Fingerprints.portable(ORDER));
  }
}
