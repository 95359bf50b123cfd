package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import org.junit.jupiter.api.Test;

/** A client that is dropped is closed, but never under a sender. */
class HttpClientsTest {
  private static final Address NODE = Address.parse("127.0.0.1:1", false);

  private final List<HttpClient> closed = new ArrayList<>();
  private final HttpClients clients =
      new HttpClients(
          new Settings(List.of(), false, null, null, null, false, null, Duration.ofSeconds(1)),
          new Threads(),
          closed::add);

  @Test
  void theSharedClientIsClosedAfterItsLastRequest() {
    HttpClient shared = clients.borrow(NODE);
    assertThat(clients.borrow(NODE)).isSameAs(shared);
    clients.dropIdleConnections();
    clients.release(shared);
    assertThat(closed).isEmpty();
    clients.release(shared);
    assertThat(closed).containsExactly(shared);

    HttpClient next = clients.borrow(NODE);
    clients.release(next);
    assertThat(closed).containsExactly(shared);
    clients.dropIdleConnections();
    assertThat(closed).containsExactly(shared, next).doesNotHaveDuplicates();
  }

  @Test
  void allClientsShareFewWorkersAndQueueNoTask() {
    CompletableFuture<Void> handshakes = new CompletableFuture<>();
    Executor shared = clients.borrow(NODE).executor().orElseThrow();
    for (int worker = 0; worker < Threads.MAX_WORKERS; worker++) {
      shared.execute(handshakes::join);
    }
    Executor exclusive = clients.takeUnconnected().executor().orElseThrow();
    Thread runner = CompletableFuture.supplyAsync(Thread::currentThread, exclusive).join();
    handshakes.complete(null);
    assertThat(runner).isSameAs(Thread.currentThread());
  }

  @Test
  void anExclusiveClientIsClosedWhenItIsIdle() {
    HttpClient idle = clients.takeUnconnected();
    HttpClient busy = clients.takeUnconnected();
    clients.giveBack(idle, true);
    clients.dropIdleConnections();
    assertThat(closed).containsExactly(idle);
    clients.giveBack(busy, true);
    assertThat(closed).containsExactly(idle, busy);
  }
}
