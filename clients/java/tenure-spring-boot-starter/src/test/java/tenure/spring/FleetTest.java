package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.groupingBy;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import example.fleet.Worker;
import example.fleet.Worker.Effect;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.json.JsonMapper;

/**
 * Three instances get concurrent duplicates and run a scheduled job, while the leader and one of
 * them are killed.
 */
@Tag("costly")
final class FleetTest {
  private static final List<String> WRAPPERS = List.of("filter", "method");
  private static final int SENDERS = 4;
  private static final int KEYS_IN_EACH_PHASE = 20;
  private static final int MAX_KEYS = 20_000;

  private final HttpClient http =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final ExecutorService senders = Executors.newFixedThreadPool(SENDERS);
  private final List<Process> workers = new ArrayList<>();

  /** Of the workers that live, by process id. */
  private final Map<Long, Integer> ports = new ConcurrentHashMap<>();

  /** For each key, the results that its callers got. A result is the token of its run. */
  private final Map<String, Set<Long>> results = new ConcurrentHashMap<>();

  private final AtomicInteger keys = new AtomicInteger();
  private volatile boolean isOver;
  @TempDir private Path directory;

  @AfterEach
  void stop() {
    senders.shutdownNow();
    workers.forEach(worker -> worker.destroyForcibly().onExit().join());
  }

  @Test
  @Timeout(900)
  void eachActionHasOneEffectOrATakeover() throws Exception {
    Files.createFile(directory.resolve(Worker.EFFECTS));
    try (RealNodes cluster = RealNodes.start()) {
      startWorkers(cluster);
      List<Future<?>> load = new ArrayList<>();
      for (int i = 0; i < SENDERS; i++) {
        load.add(senders.submit(this::sendDuplicates));
      }
      awaitProgress();
      long victim = hangWorker();
      until(cluster::killLeader);
      ports.remove(victim);
      ProcessHandle.of(victim).orElseThrow().destroyForcibly();
      for (String wrapper : WRAPPERS) {
        deliver(wrapper, wrapper + "-hung");
      }
      awaitProgress();
      isOver = true;
      for (Future<?> sender : load) {
        sender.get();
      }
      stop();
    }
    judge(
        effects().stream()
            .sorted(Comparator.comparing(Effect::token))
            .collect(groupingBy(Effect::key)));
  }

  private void judge(Map<String, List<Effect>> runs) {
    List<Effect> jobs = runs.remove("job");
    for (int i = 1; i < jobs.size(); i++) {
      Effect before = jobs.get(i - 1);
      Effect job = jobs.get(i);
      assertThat(job.token()).isGreaterThan(before.token());
      assertThat(job.mayHaveRun() || !before.hangs()).as("%s is told of %s", job, before).isTrue();
      // Each clock rounds to milliseconds.
      assertThat(job.atMs() - before.askedMs())
          .as("%s after %s", job, before)
          .isGreaterThan(Worker.PERIOD_MS - 5);
    }
    assertThat(runs.keySet()).isEqualTo(results.keySet());
    runs.forEach((key, effects) -> {
      assertThat(effects.subList(1, effects.size()))
          .as("further effects")
          .allMatch(Effect::mayHaveRun);
      assertThat(results.get(key))
          .as("results of %s", effects)
          .singleElement()
          .isIn(effects.stream().map(Effect::token).toList());
    });
    WRAPPERS.forEach(wrapper -> assertThat(runs.get(wrapper + "-hung")).hasSizeGreaterThan(1));
  }

  private void startWorkers(RealNodes cluster) throws IOException {
    for (int i = 0; i < 3; i++) {
      var command =
          new ProcessBuilder(
              Path.of(System.getProperty("java.home"), "bin", "java").toString(),
              "-XX:TieredStopAtLevel=1",
              "-XX:+UseSerialGC",
              "-Djava.io.tmpdir=" + directory,
              Worker.class.getName(),
              "--server.port=0",
              "--tenure.endpoints=" + String.join(",", cluster.endpoints()),
              "--tenure.idempotency.service=fleet",
              "--tenure.idempotency.url-patterns=/filter",
              "--tenure.idempotency.lease=3s");
      command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
      command.environment().put("CLASSPATH", System.getProperty("java.class.path"));
      workers.add(
          command
              .directory(directory.toFile())
              .redirectError(directory.resolve(i + ".log").toFile())
              .start());
    }
    for (int i = 0; i < workers.size(); i++) {
      String port = workers.get(i).inputReader(UTF_8).readLine();
      assertThat(port).as("%s", Files.readString(directory.resolve(i + ".log"))).isNotNull();
      ports.put(workers.get(i).pid(), Integer.valueOf(port));
    }
  }

  /** Gives a worker that has had the effects of a job and of two requests, and will record none. */
  private long hangWorker() throws IOException {
    Files.createFile(directory.resolve(Worker.HANG));
    until(() -> !hanging().isEmpty());
    long victim = hanging().get(0).pid();
    for (String wrapper : WRAPPERS) {
      String key = wrapper + "-hung";
      while (hanging().stream().noneMatch(effect -> effect.key().equals(key))) {
        CompletableFuture<?> sent = post(ports.get(victim), wrapper, key, true);
        until(
            () -> sent.isDone() || hanging().stream().anyMatch(effect -> effect.key().equals(key)));
      }
    }
    return victim;
  }

  private void awaitProgress() throws IOException {
    int keysBefore = results.size();
    long jobsBefore = jobs();
    until(() ->
        results.size() >= Math.min(MAX_KEYS, keysBefore + KEYS_IN_EACH_PHASE)
            && jobs() >= jobsBefore + 3);
  }

  private void sendDuplicates() {
    for (int key = keys.incrementAndGet();
        !isOver && key <= MAX_KEYS;
        key = keys.incrementAndGet()) {
      String wrapper = WRAPPERS.get(key % WRAPPERS.size());
      deliver(wrapper, wrapper + "-" + key);
    }
  }

  /**
   * Sends a request to all workers at once, and again until each has answered with a recorded
   * result.
   */
  private void deliver(String wrapper, String key) {
    until(() -> {
      var calls = ports.values().stream().map(port -> post(port, wrapper, key, false)).toList();
      List<Long> tokens =
          calls.stream().map(CompletableFuture::join).filter(Objects::nonNull).toList();
      if (!tokens.isEmpty()) {
        results.computeIfAbsent(key, absent -> ConcurrentHashMap.newKeySet()).addAll(tokens);
      }
      return tokens.size() == calls.size();
    });
  }

  /** Gives null for any answer but a recorded result. */
  private CompletableFuture<Long> post(int port, String wrapper, String key, boolean hangs) {
    var request =
        HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/" + wrapper))
            .headers("Idempotency-Key", key, "X-Hang", Boolean.toString(hangs))
            .POST(HttpRequest.BodyPublishers.noBody());
    return http.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString())
        .handle((response, error) ->
            error == null
                    && response.statusCode() == 200
                    && response.headers().firstValue("Idempotency-Recorded").isEmpty()
                ? Long.valueOf(response.body())
                : null);
  }

  private static void until(Callable<Boolean> condition) {
    await()
        .atMost(Duration.ofMinutes(4))
        .pollDelay(Duration.ZERO)
        .pollInterval(Duration.ofMillis(100))
        .until(condition);
  }

  private long jobs() throws IOException {
    return effects().stream().filter(effect -> effect.key().equals("job")).count();
  }

  private List<Effect> hanging() throws IOException {
    return effects().stream().filter(Effect::hangs).toList();
  }

  private List<Effect> effects() throws IOException {
    return Files.readAllLines(directory.resolve(Worker.EFFECTS)).stream()
        .filter(line -> line.endsWith("}"))
        .map(line -> JsonMapper.shared().readValue(line, Effect.class))
        .toList();
  }
}
