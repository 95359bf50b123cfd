package tenure;

import static java.util.stream.Collectors.toSet;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatCode;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** What a leader change does to the connections of a client that has one address, with TLS. */
@Timeout(180)
@Tag("costly")
class LeaderChangeTest {
  private static final Name NAME = Name.of("s", "k");
  private static final long LONGEST_ROUND_TRIP_MS = 300;
  private static final int WAITERS = 32;
  private static final int CHANGES = 5;

  @TempDir private static Path folder;
  private static Certificate certificate;

  @AutoClose("shutdown")
  private final ExecutorService threads = Executors.newCachedThreadPool();

  @AutoClose private final FakeNode node = new FakeNode(threads, securedServer());
  @AutoClose private final Relay relay = new Relay(node);

  @AutoClose
  private final Tenure tenure =
      Tenure.builder()
          .ignoreEnvironment()
          .followLeader(false)
          .sendTimeout(Duration.ofSeconds(120))
          .timeout(Duration.ofSeconds(60))
          .ca(folder.resolve("ca.crt"))
          .endpoints(relay.address())
          .build();

  LeaderChangeTest() throws IOException {
    node.answer("/v1/wait", 200, "{\"outcome\":\"absent\"," + FakeNode.AT + "}");
    node.answer("/v1/complete", 200, FakeNode.completed(60_000));
    elect("old:1");
    tenure.release(NAME, 7);
  }

  @BeforeAll
  static void makeCertificate() throws Exception {
    certificate = Certificate.make(folder, "node", "ip:127.0.0.1");
    Files.writeString(folder.resolve("ca.crt"), certificate.pem());
  }

  private static HttpsServer securedServer() throws IOException {
    HttpsServer server = HttpsServer.create();
    server.setHttpsConfigurator(new HttpsConfigurator(certificate.server()));
    return server;
  }

  private void elect(String leader) {
    node.headers.put("x-tenure-leader", leader);
  }

  @Test
  void aCallGetsPastManyFrozenConnections() throws InterruptedException {
    electDuringARequest("new:1");
    waitTogether(() -> {});
    relay.freezeConnections();
    elect("newer:1");
    assertThatCode(() -> tenure.release(NAME, 7)).doesNotThrowAnyException();
  }

  /** Each of the JDK's clients starts a thread. */
  @Test
  void leaderChangesLeaveFewThreadsBehind() throws InterruptedException {
    Set<Thread> earlier = selectors();
    Set<Thread> seen = new HashSet<>();
    for (int change = 0; change < CHANGES; change++) {
      electDuringARequest("new:" + change);
      waitTogether(() -> seen.addAll(selectors()));
    }
    seen.removeAll(earlier);
    assertThat(seen.size()).isLessThanOrEqualTo(WAITERS + CHANGES);
  }

  @Test
  void fewResendsStartFewSlowDials() throws InterruptedException {
    node.answer("/v1/batch", 400, "{\"outcome\":\"refused\",\"code\":\"invalid_argument\"}");
    CompletableFuture<Void> firstSends = node.completesGoOn = new CompletableFuture<>();
    var completes = new CompletableFuture<?>[3];
    for (int call = 0; call < completes.length; call++) {
      completes[call] = CompletableFuture.runAsync(() -> tenure.complete(NAME, 7, null), threads);
      node.completesArrived.acquire();
    }
    // It leaves an idle connection, on which a probe can overtake the completes.
    tenure.release(NAME, 7);
    node.completesGoOn = CompletableFuture.completedFuture(null);
    Set<Thread> earlier = selectors();
    relay.responseDelayMs = LONGEST_ROUND_TRIP_MS;
    elect("new:1");
    CompletableFuture.allOf(completes).join();
    firstSends.complete(null);
    Set<Thread> added = selectors();
    added.removeAll(earlier);
    // Each call and probe takes one, and another if its dial times out. The maximum is 32.
    assertThat(added.size()).isLessThan(16);
  }

  /** The request is overtaken and resent, so the client drops its idle connections. */
  private void electDuringARequest(String leader) throws InterruptedException {
    node.completesGoOn = new CompletableFuture<>();
    node.completesArrived.drainPermits();
    var complete = CompletableFuture.runAsync(() -> tenure.complete(NAME, 7, null), threads);
    node.completesArrived.acquire();
    elect(leader);
    node.completesArrived.acquire();
    node.completesGoOn.complete(null);
    complete.join();
  }

  private void waitTogether(Runnable meanwhile) throws InterruptedException {
    node.waitsGoOn = new CompletableFuture<>();
    node.waitsArrived.drainPermits();
    var waits =
        Stream.generate(() -> tenure.async().await(NAME, Duration.ofMinutes(1)))
            .limit(WAITERS)
            .toList();
    node.waitsArrived.acquire(WAITERS);
    meanwhile.run();
    node.waitsGoOn.complete(null);
    waits.forEach(CompletableFuture::join);
  }

  private static Set<Thread> selectors() {
    Set<Thread> selectors =
        Thread.getAllStackTraces().keySet().stream()
            .filter(thread -> thread.getName().matches("HttpClient-.*-SelectorManager"))
            .collect(toSet());
    assertThat(selectors).isNotEmpty();
    return selectors;
  }
}
