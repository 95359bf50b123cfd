package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Which of the JDK's clients sends a request, and how long its dial may take. */
class RedialTest {
  private static final Address NODE = Address.parse("127.0.0.1:1", true);
  private static final Duration DIAL = Duration.ofSeconds(1);

  private final List<HttpClient> closed = new ArrayList<>();
  private final HttpClients clients =
      new HttpClients(
          new Settings(List.of(), false, null, null, null, false, null, DIAL),
          new Threads(),
          closed::add);

  @Test
  void onlyARedialGetsMoreTime() {
    assertThat(clients.borrowToSend(NODE, true).connectTimeout()).contains(DIAL.multipliedBy(4));
    assertThat(clients.borrowToSend(NODE, false).connectTimeout()).contains(DIAL);
  }

  @Test
  void anExclusiveClientAlwaysRedials() {
    assertThat(clients.takeUnconnected().connectTimeout()).contains(DIAL.multipliedBy(4));
  }

  @Test
  void aSlowProbeLeavesTheLastIdleConnectionToACommand() {
    HttpClient shared = clients.borrowToSend(NODE, false);
    clients.responded(shared, NODE);
    clients.responded(shared, NODE);
    assertThat(clients.borrowSpare(NODE)).isSameAs(shared);
    assertThat(clients.borrowSpare(NODE)).isNotSameAs(shared);
    assertThat(clients.borrowToSend(NODE, true)).isSameAs(shared);
    assertThat(closed).isEmpty();
  }

  @Test
  void aRedialNeitherClosesNorBypassesAnIdleConnection() {
    HttpClient shared = clients.borrowToSend(NODE, false);
    HttpClient patient = clients.borrowToSend(NODE, true);
    clients.responded(shared, NODE);
    List.of(shared, patient).forEach(clients::release);
    assertThat(closed).isEmpty();

    assertThat(clients.borrowToSend(NODE, true)).isSameAs(shared);
    assertThat(clients.borrowToSend(NODE, true)).isSameAs(patient).isNotSameAs(shared);
    List.of(shared, patient).forEach(clients::release);
    clients.dropIdleConnections();
    assertThat(closed).containsExactlyInAnyOrder(shared, patient);
  }
}
