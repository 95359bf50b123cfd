package tenure.driver;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import tenure.Consumed;
import tenure.Lease;
import tenure.Outcome;
import tenure.Outcomes;
import tenure.Tenure;
import tenure.UnsureException;
import tools.jackson.databind.node.ObjectNode;

/** The blocking client. A cancel interrupts the thread, and a guard is a try-with-resources. */
final class Blocking implements Calls {
  private final Gates gates;

  Blocking(Gates gates) {
    this.gates = gates;
  }

  @Override
  public Outcome<Object> once(Tenure client, Step step) throws Exception {
    step.onCancel(Thread.currentThread()::interrupt);
    return client.once(
        step.name(),
        step.codec(),
        step.options(),
        lease -> Values.read(step.type(), act(step, List.of(lease)).text("value")));
  }

  @Override
  public Consumed consume(Tenure client, Step step) throws Exception {
    step.onCancel(Thread.currentThread()::interrupt);
    return client.consume(step.name(), step.options(), lease -> act(step, List.of(lease)));
  }

  @Override
  public ObjectNode lease(Tenure client, Step step) throws Exception {
    step.onCancel(Thread.currentThread()::interrupt);
    try (Lease lease = client.lease(step.name(), step.options())) {
      Step how;
      try {
        how = act(step, List.of(lease));
      } catch (UnsureException perhaps) {
        // A block says "perhaps" to its lease, because close() sees no exception.
        lease.keep();
        throw perhaps;
      }
      if (how.text("then").equals("return")) {
        Object value = Values.read(step.type(), how.text("value"));
        lease.record(step.codec(), value);
        return Reports.of("ran", step, value);
      }
      if (how.text("then").equals("release")) {
        lease.release();
      }
      return Reports.of("ok");
    }
  }

  @Override
  public Outcomes<Object> many(Tenure client, Step step) {
    step.onCancel(Thread.currentThread()::interrupt);
    if (step.is("together")) {
      return client.onceTogether(
          step.items(),
          step.codec(),
          step.options(),
          (keys, leases) -> {
            act(step, leases);
            return List.copyOf(keys);
          });
    }
    return client.onceMany(
        step.items(),
        step.codec(),
        step.options(),
        (key, lease) -> {
          act(step, List.of(lease));
          return key;
        });
  }

  @Override
  public void extend(Tenure client, Step step) {
    client.extend(step.name(), step.token(), step.duration("lease_ms").orElseThrow());
  }

  @Override
  public void lock(Tenure client, Step step) throws Exception {
    step.onCancel(Thread.currentThread()::interrupt);
    client.lock(
        step.name(),
        step.lockOptions(),
        lock -> {
          CompletableFuture<Step> gate = gates.arrive(step, lock);
          gates.obey(step.is("stubborn") ? gate.join() : gate.get(), lock::lost, lock::keep);
        });
  }

  @Override
  public void holders(Tenure client, Step step) {
    step.onCancel(Thread.currentThread()::interrupt);
    client
        .holders(step.name())
        .limit(step.line.path("count").asLong())
        .forEach(holder -> Driver.report(Reports.seen(step, holder)));
  }

  private Step act(Step step, List<Lease> leases) throws Exception {
    CompletableFuture<Step> gate = gates.arrive(step, leases);
    Step how;
    try {
      how = step.is("stubborn") ? gate.join() : gate.get();
    } catch (InterruptedException interrupt) {
      // The action stays at its gate after max_hold, but a cancel cuts it off.
      if (!step.has("max_hold_ms") || !leases.get(0).isLost()) {
        throw interrupt;
      }
      how = gate.join();
      Thread.currentThread().interrupt();
    }
    return gates.pass(step, how, leases);
  }
}
