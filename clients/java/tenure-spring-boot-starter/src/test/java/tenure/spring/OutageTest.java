package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import example.store.Store;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import tenure.Name;
import tenure.Receipts;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.spring.web.IdempotencyFilter;

/**
 * A JPA service takes duplicates and retries while its whole cluster is killed, restarted and
 * frozen. With {@code TENURE_TEST_OUTAGE_KEYS=1000} there are two workers, and one dies in each
 * phase. It needs the servers of tests/databases/run.
 */
@Tag("costly")
final class OutageTest {
  private static final int KEYS =
      Integer.parseInt(System.getenv().getOrDefault("TENURE_TEST_OUTAGE_KEYS", "40"));
  private static final boolean IS_LARGE = KEYS > 100;
  private static final int PHASES = 5;

  private record Worker(Process process, String port) {}

  private final String prefix = UUID.randomUUID() + "-";
  private final HttpClient http =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final ExecutorService senders = Executors.newFixedThreadPool(8);
  private final List<Worker> workers = new CopyOnWriteArrayList<>();
  private final AtomicInteger requests = new AtomicInteger();

  /** Each is a key, and the id of the row that a response named. */
  private final Set<String> successes = ConcurrentHashMap.newKeySet();

  private final List<String> keys = new ArrayList<>();
  private RealNodes cluster;
  @TempDir private Path directory;

  @AfterEach
  void stop() throws Exception {
    senders.shutdownNow();
    workers.forEach(worker -> worker.process.destroyForcibly().onExit().join());
    killCluster();
  }

  @Test
  @Timeout(900)
  void requestsSucceedThroughoutAndEachKeyHasOneRow() throws Throwable {
    String url =
        "jdbc:postgresql://127.0.0.1:" + System.getenv("TENURE_TEST_POSTGRESQL_PORT") + "/tenure";
    var db = new JdbcTemplate(new DriverManagerDataSource(url, "tenure", ""));
    db.execute(Receipts.schema("postgresql"));
    startCluster();
    while (workers.size() < (IS_LARGE ? 2 : 1)) {
      workers.add(startWorker());
    }

    phase(() -> {}, IS_LARGE ? "after" : null);
    phase(this::killCluster, "after");
    phase(this::startCluster, IS_LARGE ? "before" : null);
    awaitRecording();
    phase(() -> cluster.signal("STOP"), IS_LARGE ? "before" : null);
    phase(() -> cluster.signal("CONT"), IS_LARGE ? "after" : null);
    awaitRecording();
    keys.stream().map(this::deliver).toList().forEach(CompletableFuture::join);

    assertThat(
            db.queryForList(
                "select name || ' ' || id from purchase where name like ?",
                String.class,
                prefix + "%"))
        .hasSameSizeAs(keys)
        .containsExactlyInAnyOrderElementsOf(successes);
  }

  /** The event comes under load, and all requests must succeed before the next one. */
  private void phase(Executable event, String crash) throws Throwable {
    List<CompletableFuture<Void>> calls = new ArrayList<>();
    for (int i = 0; i < KEYS / PHASES; i++) {
      if (i == KEYS / PHASES / 2) {
        event.execute();
      }
      String key = newKey();
      calls.addAll(List.of(deliver(key), deliver(key), deliver(keys.get(keys.size() / 2))));
    }
    if (crash != null) {
      String key = newKey();
      Worker victim = workers.get(0);
      until(() -> !post(victim, key, crash) && !victim.process.isAlive());
      calls.add(deliver(key));
      workers.set(0, startWorker());
    }
    calls.forEach(CompletableFuture::join);
  }

  /** Waits until the service uses the cluster again. */
  private void awaitRecording() {
    String key = newKey();
    try (Tenure client =
        Tenure.builder()
            .ignoreEnvironment()
            .timeout(Duration.ofMinutes(2))
            .endpoints(cluster.endpoints())
            .build()) {
      Name name =
          IdempotencyFilter.builder(client, "store")
              .principal(request -> "ada")
              .build()
              .nameOf("ada", key);
      until(() ->
          post(workers.get(0), key, null)
              && client.get(name).orElse(null) instanceof StoredRecord.Complete);
    }
  }

  private String newKey() {
    String key = prefix + keys.size();
    keys.add(key);
    return key;
  }

  private CompletableFuture<Void> deliver(String key) {
    return CompletableFuture.runAsync(
        () ->
            until(() -> post(workers.get(requests.incrementAndGet() % workers.size()), key, null)),
        senders);
  }

  /** False if the worker is down, or asks for a retry because the key is running. */
  private boolean post(Worker worker, String key, String crash) throws InterruptedException {
    var request =
        HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + worker.port + "/purchases/" + key))
            .header("Idempotency-Key", key)
            .POST(HttpRequest.BodyPublishers.noBody());
    if (crash != null) {
      request.header("X-Crash", crash);
    }
    if (!worker.process.isAlive()) {
      return false;
    }
    try {
      var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
      if (response.statusCode() == 201) {
        successes.add(key + " " + response.body());
        return true;
      }
      assertThat(response.body()).containsAnyOf("in_progress", "too_many_running");
      return false;
    } catch (IOException workerDied) {
      return false;
    }
  }

  private static void until(Callable<Boolean> condition) {
    await()
        .dontCatchUncaughtExceptions()
        .pollInSameThread()
        .atMost(Duration.ofMinutes(4))
        .pollDelay(Duration.ZERO)
        .until(condition);
  }

  private void startCluster() throws IOException {
    cluster = RealNodes.start("--data-dir", directory.resolve("cluster").toString());
  }

  private void killCluster() throws Exception {
    cluster.signal("KILL");
    cluster.close();
  }

  private Worker startWorker() throws IOException {
    Path log = Files.createTempFile(directory, "worker", ".log");
    Process process =
        Jvm.start(
            Store.class,
            log,
            cluster,
            "--spring.config.import=classpath:store.yaml",
            "--tenure.idempotency.lease=3s",
            "--tenure.idempotency.fallback.cooldown=1s");
    return new Worker(process, Jvm.awaitPort(process, log));
  }
}
