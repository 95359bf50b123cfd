package tenure.driver;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.Supplier;
import tenure.HeldLock;
import tenure.Lease;
import tenure.UnsureException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/** Where actions wait for the runner. */
final class Gates {
  private final AtomicLong numbers = new AtomicLong();
  private final Map<Long, CompletableFuture<Step>> closed = new ConcurrentHashMap<>();
  private final Consumer<Step> perform;

  Gates(Consumer<Step> perform) {
    this.perform = perform;
  }

  /** The error of an action's own. */
  static final class Thrown extends Exception {
    private static final long serialVersionUID = 1;
  }

  /** Reports that an action has begun. Gives the line that opens its gate. */
  CompletableFuture<Step> arrive(Step step, List<Lease> leases) {
    return arrive(step, leases, Map.of());
  }

  CompletableFuture<Step> arrive(Step step, HeldLock lock) {
    return report(
        step,
        Map.of(
            "keys",
            List.of(lock.name().key()),
            "may_have_run",
            lock.mayHaveRun(),
            "token",
            lock.token(),
            "slot",
            lock.slot()));
  }

  private CompletableFuture<Step> arrive(
      Step step, List<Lease> leases, Map<String, Object> fields) {
    Map<String, Object> all = new HashMap<>(fields);
    all.put("keys", leases.stream().map(lease -> lease.name().key()).toList());
    all.put("may_have_run", leases.stream().anyMatch(Leases::mayHaveRunUnasked));
    return report(step, all);
  }

  private CompletableFuture<Step> report(Step step, Map<String, Object> fields) {
    long gate = numbers.incrementAndGet();
    CompletableFuture<Step> opened = new CompletableFuture<>();
    closed.put(gate, opened);
    ObjectNode line = Driver.JSON.createObjectNode().put("id", step.id()).put("gate", gate);
    fields.forEach(line::putPOJO);
    Driver.report(line);
    return opened;
  }

  void open(JsonNode line) {
    CompletableFuture<Step> gate = closed.remove(line.path("gate").asLong());
    if (gate != null) {
      gate.complete(new Step(line));
    }
  }

  /** Does what the opening line says. Returns the last line, unless the action throws. */
  Step pass(Step step, Step opening, List<Lease> leases) throws Exception {
    Step how =
        new Step(
            Databases.transact(
                opening.line, leases.get(0), fields -> arrive(step, leases, fields).join().line));
    if (how.is("asks")) {
      leases.forEach(Lease::mayHaveRun);
    }
    if (step.text("do").equals("consume") && how.is("stop")) {
      // A lost lease does not interrupt its action, which stops by checking it.
      leases.get(0).lost().toCompletableFuture().join();
      leases.get(0).check();
    }
    return obey(how, leases.get(0)::lost, () -> leases.forEach(Lease::keep));
  }

  Step obey(Step how, Supplier<CompletionStage<?>> lost, Runnable keep) throws Exception {
    if (how.has("first")) {
      perform.accept(new Step(how.line.get("first")));
    }
    if (how.is("until_lost")) {
      lost.get().toCompletableFuture().join();
    }
    if (how.is("keep")) {
      keep.run();
    }
    if (how.has("block_ms")) {
      Thread.sleep(how.duration("block_ms").orElseThrow().toMillis());
    }
    return switch (how.text("then")) {
      case "throw" -> throw how.is("stop") ? new InterruptedException() : new Thrown();
      case "unsure" -> throw new UnsureException("perhaps");
      default -> how;
    };
  }
}
