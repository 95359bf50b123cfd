package tenure;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;

/** A TCP balancer before one node. It can delay responses, and freeze connections. */
final class Relay implements AutoCloseable {
  /** Also applies to the TLS handshake. */
  volatile long responseDelayMs;

  private final ServerSocket listener = new ServerSocket(0, 128, InetAddress.getLoopbackAddress());
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final ScheduledExecutorService writer = Executors.newSingleThreadScheduledExecutor();
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();
  private final Set<Socket> frozen = ConcurrentHashMap.newKeySet();

  Relay(FakeNode node) throws IOException {
    URI target = URI.create("http://" + node.address());
    threads.submit(() -> accept(target));
  }

  String address() {
    return "127.0.0.1:" + listener.getLocalPort();
  }

  /** The connections that are open now forward nothing any more. */
  void freezeConnections() {
    frozen.addAll(sockets);
  }

  private void closeConnections() throws IOException {
    for (Socket socket : sockets) {
      socket.close();
    }
  }

  private Void accept(URI target) throws IOException {
    while (true) {
      Socket client = listener.accept();
      Socket server = new Socket(target.getHost(), target.getPort());
      sockets.addAll(List.of(client, server));
      threads.submit(() -> forward(client, server, false));
      threads.submit(() -> forward(server, client, true));
    }
  }

  private Void forward(Socket from, Socket to, boolean isResponse) throws IOException {
    byte[] buffer = new byte[4096];
    int length;
    do {
      length = from.getInputStream().read(buffer);
      byte[] bytes = Arrays.copyOf(buffer, Math.max(0, length));
      if (!frozen.contains(from)) {
        writer.schedule(() -> deliver(bytes, to), isResponse ? responseDelayMs : 0, MILLISECONDS);
      }
    } while (length > 0);
    return null;
  }

  /** No bytes stand for the end of the stream. */
  private static Void deliver(byte[] bytes, Socket to) throws IOException {
    if (bytes.length == 0) {
      to.close();
    } else {
      to.getOutputStream().write(bytes);
    }
    return null;
  }

  @Override
  public void close() throws IOException {
    listener.close();
    closeConnections();
    threads.shutdown();
    writer.shutdownNow();
  }
}
