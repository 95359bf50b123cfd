package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsExchange;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.net.ssl.ExtendedSSLSession;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tenure.internal.Secrets;

/** Names with several addresses in src/test/resources/hosts. The node is at 127.0.0.3. */
@Timeout(120)
class HostNameTest {
  private static final String HOST = "cluster.test";
  private static final Name NAME = Name.of("s", "k");
  private static final Options BRIEF = Options.defaults().timeout(Duration.ofMillis(500));

  @TempDir private static Path folder;
  private static Map<String, Certificate> certificates;

  /** It accepts connections only in the kernel, like a frozen process. */
  private final ServerSocket first = new ServerSocket(0, 64, InetAddress.getByName("127.0.0.2"));

  private final InetSocketAddress second = new InetSocketAddress("127.0.0.3", first.getLocalPort());
  private final List<String> requests = new CopyOnWriteArrayList<>();
  private final List<SNIServerName> indicated = new CopyOnWriteArrayList<>();
  private final List<String> credentials = new CopyOnWriteArrayList<>();
  private HttpServer node;

  /** The status and body for a request without a credential, or null to serve it like any other. */
  private volatile Map.Entry<Integer, String> anonymous;

  HostNameTest() throws IOException {}

  @BeforeAll
  static void makeCertificates() throws Exception {
    Certificate name = Certificate.make(folder, "name", "dns:" + HOST);
    Certificate ip = Certificate.make(folder, "ip", "ip:127.0.0.3");
    Certificate node = Certificate.make(folder, "node", "dns:" + HOST + ",uri:urn:tenure:peer:one");
    certificates = Map.of("name", name, "ip", ip, "node", node);
    Files.writeString(ca(), name.pem() + ip.pem() + node.pem());
  }

  private static Path ca() {
    return folder.resolve("ca.crt");
  }

  private void startSecured(String alias) throws Exception {
    HttpsServer secured = HttpsServer.create(second, 0);
    secured.setHttpsConfigurator(new HttpsConfigurator(certificates.get(alias).server()));
    start(secured);
  }

  private void start(HttpServer server) {
    node = server;
    node.setExecutor(task -> new Thread(task).start());
    node.createContext("/", this::serve);
    node.start();
  }

  private void serve(HttpExchange exchange) throws IOException {
    try (exchange) {
      String path = exchange.getRequestURI().getPath();
      requests.add(path);
      if (exchange instanceof HttpsExchange secured) {
        indicated.addAll(((ExtendedSSLSession) secured.getSSLSession()).getRequestedServerNames());
      }
      exchange.getRequestBody().readAllBytes();
      String body = path.equals("/v1/acquire") ? FakeNode.ACQUIRED : "{\"cluster_id\":\"one\"}";
      List<String> sent = exchange.getRequestHeaders().getOrDefault("authorization", List.of());
      credentials.addAll(sent);
      var response = sent.isEmpty() && anonymous != null ? anonymous : Map.entry(200, body);
      exchange.sendResponseHeaders(response.getKey(), 0);
      exchange.getResponseBody().write(response.getValue().getBytes(UTF_8));
    }
  }

  @AfterEach
  void stop() throws IOException {
    first.close();
    node.stop(0);
  }

  /** No timeout ends a dial before the call has failed. */
  private TenureBuilder builder(String host) {
    return Tenure.builder()
        .ignoreEnvironment()
        .dialTimeout(Duration.ofSeconds(60))
        .timeout(Duration.ofSeconds(30))
        .endpoints(host + ":" + first.getLocalPort());
  }

  @Test
  void aSilentFirstAddressIsPassedOver() throws IOException {
    start(HttpServer.create(second, 0));
    try (Tenure tenure = builder(HOST).build()) {
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
  }

  @Test
  void aFirstAddressThatRefusesIsPassedOverAlsoWithARegion() throws IOException {
    start(HttpServer.create(second, 0));
    first.close();
    try (Tenure tenure = builder(HOST).region("eu").build()) {
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
  }

  @Test
  void theFirstAddressIsTriedAgainAfterAllOthersHaveRefused() throws IOException {
    try (Tenure tenure = builder("three.test").build()) {
      assertThrows(UnavailableException.class, () -> tenure.acquire(NAME, BRIEF));
      start(HttpServer.create(second, 0));
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
  }

  @Test
  void anotherAddressNeedsOnlyTheNameInItsCertificate() throws Exception {
    startSecured("name");
    try (Tenure tenure = builder(HOST).ca(ca()).build()) {
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
    assertThat(indicated).containsOnly(new SNIHostName(HOST));
  }

  @Test
  void aCertificateWithOnlyTheIpAddressGetsNoRequest() throws Exception {
    startSecured("ip");
    first.close();
    try (Tenure tenure = builder(HOST).ca(ca()).credential("tnr_w1_secret").build()) {
      // The error is that of whichever address was tried last.
      String error = "";
      while (!error.contains("at 127.0.0.3: its certificate is not accepted")) {
        error =
            assertThrows(UnavailableException.class, () -> tenure.acquire(NAME, BRIEF))
                .getMessage();
      }
      assertThat(error).contains("matching " + HOST);
    }
    assertThat(requests).isEmpty();
    try (Tenure tenure = builder("127.0.0.3").ca(ca()).build()) {
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
  }

  /** Only the second address is open. It responds as given to a request without a credential. */
  private TenureBuilder clientOfSecondAddress(String certificate, int status, String body)
      throws Exception {
    anonymous = Map.entry(status, body);
    startSecured(certificate);
    first.close();
    return builder(HOST).ca(ca()).credential("tnr_w1_secret");
  }

  /** A gateway that routes by Host gives a request for its IP address to its default site. */
  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          200 | <html>Welcome</html>
          404 | {"error":"not found"}
          401 | {"code":"unauthenticated"}
          401 | {"outcome":"refused","code":"unauthenticated"}
          200 | {"cluster_id":"two"}
          """)
  void anotherSiteAtAnotherAddressGetsNoCredential(int status, String body) throws Exception {
    assertNoCredential(clientOfSecondAddress("name", status, body));
  }

  /**
   * A worker's credential may not see the cluster's ID, so any node's certificate could be ours.
   */
  @Test
  void anotherSiteBehindAGatewayWithANodesCertificateGetsNoCredential() throws Exception {
    assertNoCredential(clientOfSecondAddress("node", 200, "<html>Welcome</html>"));
  }

  @Test
  void aNodeOfAnotherClusterGetsNoCredential() throws Exception {
    String refusal = "{\"outcome\":\"refused\",\"code\":\"unauthenticated\"}";
    assertNoCredential(clientOfSecondAddress("node", 401, refusal).clusterId("two"));
  }

  private void assertNoCredential(TenureBuilder client) {
    try (Tenure tenure = client.build()) {
      while (requests.size() < 2) {
        assertThrows(UnavailableException.class, () -> tenure.acquire(NAME, BRIEF));
      }
    }
    assertThat(credentials).isEmpty();
  }

  /**
   * No response names a leader, as in an election. A node pauses an address after failed logins.
   */
  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          200 | {"cluster_id":"one"}
          401 | {"outcome":"refused","code":"unauthenticated"}
          429 | {"outcome":"refused","code":"overloaded"}
          """)
  void aNodeAtAnotherAddressGetsTheCredential(int status, String body) throws Exception {
    try (Tenure tenure = clientOfSecondAddress("node", status, body).build()) {
      assertThat(tenure.acquire(NAME)).isInstanceOf(Acquired.class);
    }
    assertThat(credentials).containsOnly("Bearer tnr_w1_secret");
  }

  @Test
  void aSuppliedContextUsesOnlyTheFirstAddress() throws Exception {
    startSecured("name");
    first.close();
    try (Tenure tenure = builder(HOST).sslContext(Secrets.trusting(ca()).get()).build()) {
      assertThatThrownBy(() -> tenure.acquire(NAME, BRIEF.timeout(Duration.ofSeconds(1))))
          .isInstanceOf(UnavailableException.class)
          .hasMessageNotContaining("127.0.0.3");
    }
    assertThat(requests).isEmpty();
  }
}
