package tenure;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** When a client with a region stays at its home node, leaves it, and returns. */
@Timeout(120)
class HomeNodeTest {
  private static final Name NAME = Name.of("s", "k");
  private static final String LEADER = "x-tenure-leader";
  private static final String COMPLETE = "/v1/complete";
  private static final String DONE = FakeNode.completed(60_000);
  private static final String EXTEND = "/v1/extend";
  private static final String EXTENDED =
      "{\"outcome\":\"extended\",\"token\":7,\"lease_until_ms\":1," + FakeNode.AT + "}";
  private static final List<Integer> AT_HOME = List.of(1, 0);
  private static final List<Integer> ABROAD = List.of(0, 1);

  @AutoClose("shutdownNow")
  private final ExecutorService handlers = Executors.newCachedThreadPool();

  @AutoClose private final FakeNode abroad = new FakeNode(handlers);
  @AutoClose private final FakeNode home = new FakeNode(handlers);
  @AutoClose private Tenure tenure;

  HomeNodeTest() throws IOException {}

  @BeforeEach
  void goHome() {
    home.headers.put("x-tenure-region", "eu");
    for (FakeNode node : List.of(abroad, home)) {
      node.answer(COMPLETE, 200, DONE).answer(EXTEND, 200, EXTENDED).headers.put(LEADER, "old:1");
    }
    Duration patience = Duration.ofSeconds(50);
    tenure =
        Tenure.builder()
            .ignoreEnvironment()
            .endpoints(List.of(abroad.address(), home.address()))
            .region("eu")
            .followLeader(false)
            .dialTimeout(patience)
            .sendTimeout(patience)
            .timeout(patience)
            .build();
    assertThat(complete()).isEqualTo(AT_HOME);
  }

  private List<Integer> complete() {
    return send(COMPLETE);
  }

  /** How many sends it took at home and abroad. A lease's heartbeats are such extends. */
  private List<Integer> send(String path) {
    home.commands.clear();
    abroad.commands.clear();
    if (path.equals(COMPLETE)) {
      tenure.complete(NAME, 7, null);
    } else {
      tenure.extend(NAME, 7, Duration.ofHours(1));
    }
    return List.of(home.commands.size(), abroad.commands.size());
  }

  private static String problem(String code) {
    String outcome = code.equals("no_leader") ? "refused" : "unknown";
    return "{\"code\":\"%s\",\"outcome\":\"%s\"}".formatted(code, outcome);
  }

  private static List<Integer> counts(List<JsonNode> nodes) {
    int atHome = (int) nodes.stream().filter(node -> node.stringValue().equals("home")).count();
    return List.of(atHome, nodes.size() - atHome);
  }

  static Stream<Arguments> calls() {
    return new JsonMapper()
        .readTree(Path.of("../../../crates/api/tests/home.json"))
        .get("calls")
        .valueStream()
        .map(test -> Named.of(test.get("name").stringValue(), test))
        .flatMap(test -> Stream.of(COMPLETE, EXTEND).map(path -> Arguments.of(test, path)));
  }

  @ParameterizedTest
  @MethodSource("calls")
  void aCallGoesWhereTheTableSays(JsonNode test, String path) {
    for (JsonNode failure : test.get("failures")) {
      String problem = problem(failure.get("code").stringValue());
      if (home.nextHeaders.isEmpty()) {
        home.answer(path, 503, problem);
      } else {
        home.then(path, 503, problem);
      }
      String leader =
          failure.hasNonNull("leader") ? failure.get("leader").stringValue() + ":1" : "";
      home.nextHeaders.add(
          Map.of(LEADER, leader, "x-tenure-timed-out", failure.path("timed_out").asString("")));
    }
    home.then(path, 200, path.equals(COMPLETE) ? DONE : EXTENDED);
    assertThat(send(path)).isEqualTo(counts(test.get("sends").valueStream().toList()));
    assertThat(send(path)).isEqualTo(counts(List.of(test.get("next"))));
  }

  @Test
  void aRequestThatHangsAfterALeaderChangeIsResentButHomeStaysHome() {
    home.completesGoOn = new CompletableFuture<>();
    List.of(abroad, home).forEach(node -> node.headers.put(LEADER, "new:1"));
    long began = System.nanoTime();
    assertThat(complete()).containsExactly(1, 1);
    assertThat(Duration.ofNanos(System.nanoTime() - began)).isGreaterThan(Duration.ofMillis(1250));
    home.completesGoOn.complete(null);
    assertThat(complete()).isEqualTo(AT_HOME);
  }

  @Test
  void aNodeThatIsCutOffIsUsedAgainOnceItNamesALeader() throws InterruptedException {
    home.answer(COMPLETE, 503, problem("no_leader")).then(COMPLETE, 200, DONE);
    home.headers.put(LEADER, "");
    assertThat(complete()).containsExactly(1, 1);
    home.probesArrived.drainPermits();
    // By the second search, the first has had its effect.
    while (!home.probesArrived.tryAcquire(2, 20, MILLISECONDS)) {
      assertThat(complete()).isEqualTo(ABROAD);
    }
    home.headers.put(LEADER, "old:1");
    while (!complete().equals(AT_HOME)) {
      home.probesArrived.tryAcquire(20, MILLISECONDS);
    }
  }
}
