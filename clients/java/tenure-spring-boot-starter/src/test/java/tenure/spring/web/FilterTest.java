package tenure.spring.web;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import example.shop.Handlers;
import example.shop.Payments;
import io.micrometer.core.instrument.MeterRegistry;
import jakarta.servlet.AsyncContext;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletRequestEvent;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.web.server.LocalServerPort;
import org.springframework.context.SmartLifecycle;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import tenure.Name;
import tenure.StoredRecord;
import tenure.spring.InShop;
import tenure.spring.InShop.State;
import tenure.testing.Fault;
import tenure.testing.Operation;

/**
 * The filter in Spring MVC on Tomcat. What all middleware shares is in the suite of all clients.
 */
final class FilterTest extends InShop {
  private static final HttpClient HTTP =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private static final String FORM = "application/x-www-form-urlencoded";

  private record Answer(int status, Map<String, List<String>> headers, String body) {}

  @LocalServerPort private int port;
  @Autowired private Handlers handlers;
  @Autowired private IdempotencyFilter filter;
  private Name name;

  @BeforeEach
  void forget() {
    handlers.runs.set(0);
    name = filter.nameOf("ada", key);
  }

  private HttpRequest.Builder request(String target, String type, String body) {
    return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + target))
        .timeout(Duration.ofMinutes(1))
        .headers("Idempotency-Key", key, "Content-Type", type, "X-Request-Id", "1")
        .POST(BodyPublishers.ofString(body));
  }

  private static Answer send(HttpRequest.Builder request) throws IOException, InterruptedException {
    HttpResponse<String> response = HTTP.send(request.build(), BodyHandlers.ofString());
    Map<String, List<String>> headers = new TreeMap<>(response.headers().map());
    headers
        .keySet()
        .removeAll(List.of("connection", "content-length", "date", "transfer-encoding"));
    return new Answer(response.statusCode(), headers, response.body());
  }

  private Answer send(String target) throws IOException, InterruptedException {
    return send(request(target, "text/plain", "500"));
  }

  private void assertReplays(Answer first, Answer retry) {
    assertThat(retry.headers.remove("idempotent-replayed")).containsExactly("true");
    assertThat(retry).isEqualTo(first);
  }

  private HttpRequest.Builder upload(String target, String boundary, String content) {
    String body =
        """
        --B
        Content-Disposition: form-data; name="note"

        grüße
        --B
        Content-Disposition: form-data; name="file"; filename="é \\"a\\".txt"
        Content-Type: text/csv

        %s
        --B--
        """;
    return request(
        target,
        "multipart/form-data; boundary=" + boundary,
        body.replace("\n", "\r\n").replace("--B", "--" + boundary).formatted(content));
  }

  @Test
  void aPaymentIsChargedOnceAndCounted(
      @Autowired Payments.Bank bank, @Autowired MeterRegistry meters) throws Exception {
    var replays = meters.counter("tenure.actions", "scope", "shop", "outcome", "replayed");
    var reused = meters.counter("tenure.requests", "outcome", "key_reused", "route", "/payments");
    double[] before = {replays.count(), reused.count()};
    Answer first = send(request("/payments", "application/json", "{\"cents\":5}"));
    assertThat(first.status).isEqualTo(201);
    assertReplays(first, send(request("/payments", "application/json", "{\"cents\":5}")));
    assertThat(send(request("/payments", "application/json", "{\"cents\":6}")).status)
        .isEqualTo(422);
    assertThat(bank.charged).containsEntry(name.scope() + "/" + key, 5);
    assertThat(new double[] {replays.count(), reused.count()})
        .containsExactly(before[0] + 1, before[1] + 1);
  }

  @Test
  void theHolderAndTheCountersHaveTheRoutesTemplateButNeverItsPath(@Autowired MeterRegistry meters)
      throws Exception {
    String route = "/payments/carts/{id}";
    var request =
        request("/payments/carts/secret", FORM, "pay=5").setHeader("X-Request-Id", "0123abcd");
    Answer first = send(request);
    assertThat(first.body).isEqualTo(client.holder() + " | POST " + route + " 0123abcd: 5");
    assertReplays(first, send(request));
    assertThat(send(request.setHeader("Idempotency-Key", "null")).status).isEqualTo(400);
    for (String outcome : List.of("ran", "replayed", "key_malformed")) {
      assertThat(
              meters
                  .get("tenure.requests")
                  .tags("route", route, "outcome", outcome)
                  .counter()
                  .count())
          .isOne();
      assertThat(
              meters
                  .get("tenure.client.calls")
                  .tags("route", route, "tenure.outcome", outcome)
                  .counter()
                  .count())
          .isOne();
    }
    assertThat(
            send(request("/payments/secret/unknown", FORM, "")
                    .setHeader("Idempotency-Key", key + 1))
                .status)
        .isEqualTo(404);
    assertThat(meters.get("tenure.requests").counters())
        .extracting(counter -> counter.getId().getTag("route"))
        .contains("")
        .noneMatch(label -> label.contains("secret/"));
  }

  @Test
  void healthNamesTheCluster() throws Exception {
    assertThat(send(request("/actuator/health/tenure", "text/plain", "").GET()).body)
        .contains("\"UP\"", "\"cluster\"");
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "entity",
        "writer",
        "late",
        "redirect",
        "forward",
        "callable",
        "stream",
        "emitter",
        "context",
        "file",
        "container-file"
      })
  void aResponseIsAsWithoutTheFilterAndIsReplayed(String handler) throws Exception {
    Answer first = send("/payments/" + handler);
    assertThat(first).isEqualTo(send("/bare/" + handler));
    assertReplays(first, send("/payments/" + handler));
    assertThat(handlers.runs).hasValue(2);
  }

  @ParameterizedTest
  @CsvSource({"status, 409", "callable-status, 409", "no-such-handler, 404"})
  void anErrorPageIsReplayed(String handler, int status) throws Exception {
    Answer first = send("/payments/" + handler);
    assertThat(first.body).contains("\"timestamp\"", "\"status\":" + status);
    assertThat(first.headers).isEqualTo(send("/bare/" + handler).headers);
    assertReplays(first, send("/payments/" + handler));
  }

  @Test
  void anErrorWithoutAPageIsRecordedUnderMockMvc() throws Exception {
    MockMvc mvc = MockMvcBuilders.standaloneSetup(handlers).addFilters(filter).build();
    for (int i = 0; i < 2; i++) {
      var request =
          post("/payments/status").header("Idempotency-Key", key).requestAttr("account", "ada");
      assertThat(mvc.perform(request).andReturn().getResponse().getStatus()).isEqualTo(409);
    }
    assertThat(state(name)).isEqualTo(State.COMPLETE);
    assertThat(handlers.runs).hasValue(1);
  }

  @Test
  void anAsynchronousErrorWithoutAPageIsRecordedWhileTheCommonPoolIsFull() throws Exception {
    var request = new MockHttpServletRequest("POST", "/payments/status");
    request.addHeader("Idempotency-Key", key);
    request.setAttribute("account", "ada");
    request.setAsyncSupported(true);
    var event = new ServletRequestEvent(request.getServletContext(), request);
    filter.requestInitialized(event);
    filter.doFilter(
        request,
        new MockHttpServletResponse(),
        (seen, response) -> {
          AsyncContext context = seen.startAsync(seen, response);
          ((HttpServletResponse) response).sendError(409);
          context.complete();
        });
    assertThat(state(name)).isEqualTo(State.HELD);
    // CompletableFuture may raise the parallelism at its first use.
    int tasks = ForkJoinPool.getCommonPoolParallelism() + 2;
    Semaphore done = new Semaphore(0);
    try {
      for (int task = 0; task < tasks; task++) {
        CompletableFuture.runAsync(done::acquireUninterruptibly);
      }
      filter.requestDestroyed(event);
      await().until(() -> state(name) == State.COMPLETE);
    } finally {
      done.release(tasks);
    }
  }

  @Test
  void aReplayHasNoSecretAndItsOwnOuterFields() throws Exception {
    assertThat(send("/payments/secret").headers).containsKeys("x-client-secret", "set-cookie");
    assertThat(
            send(request("/payments/secret", "text/plain", "500").setHeader("X-Request-Id", "2"))
                .headers)
        .containsEntry("x-request-id", List.of("2"))
        .containsKey("idempotent-replayed")
        .doesNotContainKeys("x-client-secret", "set-cookie");
  }

  @ParameterizedTest
  @CsvSource({"POST, nothing", "POST, parameter", "PATCH, nothing"})
  void aFormReachesItsHandlerAndCounts(String method, String reads) throws Exception {
    String form = "a=2&b=%C3%A9+%26&a=3";
    var request = request("/payments/form?a=1", FORM, "").header("X-Reads", reads);
    Answer first = send(request.method(method, BodyPublishers.ofString(form)));
    assertThat(first.body).isEqualTo("[1, 2, 3]é &");
    assertReplays(first, send(request));
    assertThat(send(request.method(method, BodyPublishers.ofString(form + "4"))).status)
        .isEqualTo(422);
  }

  @ParameterizedTest
  @CsvSource({"nothing, 'a,b'", "nothing, ''", "nothing, '\r\n\r\n--on'", "parameter, 'a,b'"})
  void anUploadReachesItsHandlerAndCounts(String reads, String content) throws Exception {
    Answer first = send(upload("/payments/upload", "one", content).header("X-Reads", reads));
    assertThat(first.body).isEqualTo("grüße|é \"a\".txt|text/csv|" + content);
    assertThat(first).isEqualTo(send(upload("/bare/upload", "one", content)));
    assertReplays(first, send(upload("/payments/upload", "two", content).header("X-Reads", reads)));
    assertThat(send(upload("/payments/upload", "two", "other").header("X-Reads", reads)).status)
        .isEqualTo(422);
  }

  @ParameterizedTest
  @ValueSource(strings = {"text/plain", FORM})
  void aBodyThatAnOuterFilterHasConsumedIsRefused(String type) throws Exception {
    var request = request("/payments/secret", type, "a=1").header("X-Reads", "body");
    assertThat(send(request).body).contains("\"code\":\"internal\"");
    request.POST(BodyPublishers.fromPublisher(BodyPublishers.ofString("a=1")));
    if (!type.equals(FORM)) {
      assertThat(send(request).body).contains("\"code\":\"internal\"");
    }
    assertThat(handlers.runs).hasValue(0);
  }

  @Test
  void aLargeFailureEndsItsLease() throws Exception {
    assertThat(send("/payments/large?status=503").status).isEqualTo(503);
    client.await(name, Duration.ofMinutes(1));
    assertThat(state(name)).isEqualTo(State.ABSENT);
  }

  @ParameterizedTest
  @ValueSource(strings = {"broken", "broken-stream", "failed-emitter", "export"})
  void aResponseThatBreaksOffIsAbandoned(String handler) throws Exception {
    Answer first = send("/payments/" + handler);
    assertThat(first.body).startsWith("{").contains("response_broken");
    assertThat(first.headers).containsKey("x-request-id");
    assertThat(state(name)).isEqualTo(State.ABANDONED);
  }

  @ParameterizedTest
  @CsvSource({
    "throws, 500, ABSENT",
    "unwritable, 500, ABANDONED",
    "unavailable, 503, ABSENT",
    "unsure, 502, HELD",
    "timeout, 503, HELD"
  })
  void aFailureEndsTheLeaseByItsCause(String handler, int status, State left) throws Exception {
    assertThat(send("/payments/" + handler).status).isEqualTo(status);
    assertThat(state(name)).isEqualTo(left);
  }

  @Test
  void aLeaseThatWasTakenIsReported() throws Exception {
    CLUSTER.fault(Fault.steal().on(Operation.COMPLETE).on(name));
    Answer answer = send("/payments/entity");
    assertThat(answer.body).contains("\"code\":\"lease_lost\"", "\"outcome\":\"unknown\"");
    assertThat(answer.headers).containsEntry("vary", List.of("Origin")).doesNotContainKey("x-note");
  }

  @Test
  void aLargeResponseThatBreaksOffIsAbandoned() {
    assertThatThrownBy(() -> send("/payments/large-broken")).isInstanceOf(IOException.class);
    assertThat(state(name)).isEqualTo(State.ABANDONED);
  }

  @ParameterizedTest
  @ValueSource(strings = {"slow-future", "slow-callable", "slow-context"})
  void aResponseIsRecordedAfterAnHttp2ClientHasLeft(String handler) throws Exception {
    HttpClient http2 = HttpClient.newHttpClient();
    var upgrade = request("/bare/search", "text/plain", "").GET().build();
    assertThat(http2.send(upgrade, BodyHandlers.discarding()).version())
        .isEqualTo(HttpClient.Version.HTTP_2);
    var call =
        http2.sendAsync(
            request("/payments/" + handler, "text/plain", "500").build(),
            BodyHandlers.discarding());
    Runnable finish = handlers.waiting.poll(1, TimeUnit.MINUTES);
    call.cancel(true);
    await().atMost(Duration.ofSeconds(20)).until(FilterTest::hasSeenDisconnect);
    finish.run();
    client.await(name, Duration.ofSeconds(20));
    Answer retry = send("/payments/" + handler);
    assertThat(retry.status + " " + retry.body).isEqualTo("201 paid");
    assertThat(retry.headers).containsKey("idempotent-replayed");
  }

  /** The application is not told, so only a waiting thread shows it. */
  private static boolean hasSeenDisconnect() {
    return Thread.getAllStackTraces().values().stream()
        .flatMap(Stream::of)
        .anyMatch(frame -> frame.getClassName().equals(Disconnect.class.getName()));
  }

  @ParameterizedTest
  @ValueSource(strings = {"/payments", "/bare"})
  void anAnnotatedEndpointHasItsOwnSettingsAtAnyPath(String prefix) throws Exception {
    var request = request(prefix + "/orders/7/pay", "text/plain", "");
    assertThat(send(request.copy().DELETE()).status).isEqualTo(405);
    Answer first = send(request.PUT(BodyPublishers.noBody()));
    assertReplays(first, send(request));
    var stored = (StoredRecord.Complete) client.get(name).orElseThrow();
    assertThat(Duration.ofMillis(stored.expiresMs() - stored.completedMs())).hasDays(7);
    var withoutKey = HttpRequest.newBuilder(request.build(), (field, value) -> !value.equals(key));
    assertThat(send(withoutKey).body).isEqualTo("paid 7");
    assertThat(handlers.runs).hasValue(2);
  }

  @Test
  void anEndpointCanBeLeftOut() throws Exception {
    assertThat(send("/payments/search").body).isEqualTo("found");
    assertThat(state(name)).isEqualTo(State.ABSENT);
  }

  @Test
  void itServesUntilTheServerTakesNoMoreRequests(@Autowired BeanFactory beans) {
    assertThat(filter.getPhase())
        .isStrictlyBetween(
            beans.getBean("webServerStartStop", SmartLifecycle.class).getPhase(),
            beans.getBean("webServerGracefulShutdown", SmartLifecycle.class).getPhase());
  }

  private MockHttpServletRequest mockRequest() {
    var request = new MockHttpServletRequest("POST", "/payments");
    request.addHeader("Idempotency-Key", key);
    return request;
  }

  @Test
  void aFileThatAProxySendsIsNoShortBody() throws Exception {
    MockMvc mvc = MockMvcBuilders.standaloneSetup(handlers).addFilters(filter).build();
    for (int i = 0; i < 2; i++) {
      var request =
          post("/payments/proxied-file")
              .header("Idempotency-Key", key)
              .requestAttr("account", "ada");
      assertThat(mvc.perform(request).andReturn().getResponse().getHeader("X-Sendfile"))
          .isEqualTo("/files/invoice.pdf");
    }
    assertThat(handlers.runs).hasValue(1);
  }

  @ParameterizedTest
  @CsvSource({"true, ABANDONED", "false, COMPLETE"})
  @Timeout(60)
  void aStreamSeesADisconnectAfterTheTimeout(boolean hasLeft, State ending) throws Exception {
    var brief =
        IdempotencyFilter.builder(client, "shop")
            .principal(request -> "ada")
            .disconnectTimeout(Duration.ofMillis(1))
            .build();
    var response = new MockHttpServletResponse();
    var connection =
        new HttpServletResponseWrapper(response) {
          @Override
          public void flushBuffer() throws IOException {
            if (hasLeft && ++flushes == 1) {
              throw new IOException("Broken pipe");
            }
            super.flushBuffer();
          }

          private int flushes;
        };
    FilterChain ticks =
        (request, held) -> {
          try {
            held.getOutputStream().write('a');
            while (!response.isCommitted()) {
              held.flushBuffer();
            }
            held.getOutputStream().write('b');
          } catch (IOException clientLeft) {
            handlers.runs.incrementAndGet();
          }
        };
    brief.doFilter(mockRequest(), connection, ticks);
    assertThat(handlers.runs).hasValue(hasLeft ? 1 : 0);
    assertThat(state(name)).isEqualTo(ending);
    if (!hasLeft) {
      var retry = new MockHttpServletResponse();
      brief.doFilter(mockRequest(), retry, null);
      assertThat(retry.getContentAsString())
          .isEqualTo(response.getContentAsString())
          .isEqualTo("ab");
    }
  }
}
