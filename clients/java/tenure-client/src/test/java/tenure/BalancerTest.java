package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The JDK's client chooses the connections, and a TCP balancer chooses their nodes. */
@Timeout(120)
class BalancerTest {
  private static final Name NAME = Name.of("s", "k");

  private final ExecutorService threads = Executors.newCachedThreadPool();
  @AutoClose private final FakeNode node = new FakeNode(threads);
  private final ServerSocket balancer = new ServerSocket(0, 64, InetAddress.getLoopbackAddress());
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();

  private final Semaphore lostReads = new Semaphore(0);
  private volatile boolean isFrozen;

  /** Until then all connections lead to the old leader, and afterwards every third new one. */
  private volatile boolean isReplaced;

  BalancerTest() throws IOException {
    threads.submit(this::balance);
  }

  private Void balance() throws IOException {
    URI target = URI.create("http://" + node.address());
    for (int turn = 0; ; turn++) {
      Socket client = balancer.accept();
      Socket server = new Socket(target.getHost(), target.getPort());
      sockets.addAll(List.of(client, server));
      boolean isOfLeader = !isReplaced || turn % 3 == 0;
      threads.submit(() -> forward(client, server, isOfLeader));
      threads.submit(() -> forward(server, client, isOfLeader));
    }
  }

  private Void forward(Socket from, Socket to, boolean isOfLeader) throws IOException {
    byte[] bytes = new byte[4096];
    int length;
    while ((length = from.getInputStream().read(bytes)) > 0) {
      if (!(isOfLeader && isFrozen)) {
        to.getOutputStream().write(bytes, 0, length);
      } else if (new String(bytes, 0, length, UTF_8).startsWith("GET /v1/scopes/")) {
        lostReads.release();
      }
    }
    return null;
  }

  @AfterEach
  void stop() throws IOException {
    balancer.close();
    for (Socket socket : sockets) {
      socket.close();
    }
    threads.shutdown();
  }

  /** No timeout ends a request before the call has failed. */
  private Tenure client() {
    node.answer("/v1/scopes/s/keys/k", 404, "{\"code\":\"absent\"," + FakeNode.AT + "}");
    return Tenure.builder()
        .ignoreEnvironment()
        .followLeader(false)
        .dialTimeout(Duration.ofSeconds(60))
        .sendTimeout(Duration.ofSeconds(60))
        .timeout(Duration.ofSeconds(30))
        .endpoints("127.0.0.1:" + balancer.getLocalPort())
        .build();
  }

  /** Reads share no batch, so each needs a connection. */
  private static List<? extends CompletableFuture<? extends Optional<?>>> reads(Tenure tenure) {
    return Stream.generate(() -> tenure.async().get(NAME, Options.defaults())).limit(9).toList();
  }

  @Test
  void noResendLandsOnTheFrozenLeader() throws InterruptedException {
    node.headers.put("x-tenure-leader", "old:1");
    try (Tenure tenure = client()) {
      tenure.acquire(NAME);
      isFrozen = true;
      var calls = reads(tenure);
      lostReads.acquire(calls.size());
      node.headers.put("x-tenure-leader", "new:1");
      isReplaced = true;
      assertThat(calls).allSatisfy(call -> assertThat(call.join()).isEmpty());
    }
  }

  @Test
  void afterADialHasLostNoRequestLandsOnTheFrozenNode() {
    isFrozen = true;
    isReplaced = true;
    try (Tenure tenure = client()) {
      tenure.acquire(NAME);
      assertThat(reads(tenure)).allSatisfy(call -> assertThat(call.join()).isEmpty());
    }
  }
}
