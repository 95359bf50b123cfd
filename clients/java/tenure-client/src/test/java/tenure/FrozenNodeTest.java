package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Requests that wait at a node which stops responding. */
@Timeout(60)
class FrozenNodeTest {
  private static final int WAITERS = 5;

  @AutoClose private final Node first = new Node();
  @AutoClose private final Node second = new Node();

  FrozenNodeTest() throws IOException {}

  /** Holds each wait until the record is released, and every request while it is frozen. */
  private static final class Node implements AutoCloseable {
    final Semaphore waits = new Semaphore(0);
    final Semaphore probes = new Semaphore(0);
    final CompletableFuture<Void> released = new CompletableFuture<>();
    volatile CompletableFuture<Void> thawed = CompletableFuture.completedFuture(null);
    volatile Node leader = this;
    private final HttpServer server =
        HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);

    Node() throws IOException {
      server.setExecutor(task -> new Thread(task).start());
      server.createContext("/", this::serve);
      server.start();
    }

    String address() {
      return "127.0.0.1:" + server.getAddress().getPort();
    }

    private void serve(HttpExchange exchange) throws IOException {
      try (exchange) {
        String path = exchange.getRequestURI().getPath();
        if (path.equals("/v1/wait")) {
          waits.release();
          released.join();
        } else if (path.equals("/livez")) {
          probes.release();
        }
        thawed.join();
        exchange.getResponseHeaders().add("x-tenure-leader", leader.address());
        exchange.sendResponseHeaders(200, 0);
        String body = "{\"cluster_id\":\"one\",\"outcome\":\"absent\"," + FakeNode.AT + "}";
        exchange.getResponseBody().write(body.getBytes(UTF_8));
      }
    }

    @Override
    public void close() {
      released.complete(null);
      thawed.complete(null);
      server.stop(0);
    }
  }

  private Tenure client() {
    return Tenure.builder()
        .ignoreEnvironment()
        .timeout(Duration.ofSeconds(50))
        .endpoints(first.address(), second.address())
        .build();
  }

  private List<CompletableFuture<Waited>> waitAtFirstAndFreezeIt(Tenure tenure)
      throws InterruptedException {
    second.leader = first;
    var calls =
        Stream.generate(() -> tenure.async().await(Name.of("s", "k"), Duration.ofMinutes(5)))
            .limit(WAITERS)
            .toList();
    first.waits.acquire(WAITERS);
    first.thawed = new CompletableFuture<>();
    return calls;
  }

  @Test
  void waitersLeaveAFrozenLeaderAfterTheFailover() throws Exception {
    try (Tenure tenure = client()) {
      var calls = waitAtFirstAndFreezeIt(tenure);
      second.leader = second;
      second.released.complete(null);
      // Without the other node's confirmation, the waiters would leave after 7 s.
      CompletableFuture.allOf(calls.toArray(CompletableFuture<?>[]::new)).get(6, SECONDS);
      assertThat(first.probes.availablePermits()).isLessThan(WAITERS);
    }
  }

  @Test
  void waitersStayAtASlowNodeThatStillLeads() throws Exception {
    try (Tenure tenure = client()) {
      var calls = waitAtFirstAndFreezeIt(tenure);
      second.probes.acquire(2);
      first.thawed.complete(null);
      first.released.complete(null);
      for (var call : calls) {
        assertThat(call.get()).isInstanceOf(Waited.Absent.class);
      }
      assertThat(first.waits.availablePermits() + second.waits.availablePermits()).isZero();
    }
  }
}
