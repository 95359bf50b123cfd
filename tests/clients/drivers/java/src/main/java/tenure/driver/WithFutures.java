package tenure.driver;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import tenure.AsyncTenure;
import tenure.Consumed;
import tenure.Lease;
import tenure.Options;
import tenure.Outcome;
import tenure.Outcomes;
import tenure.Tenure;
import tools.jackson.databind.node.ObjectNode;

/**
 * The client with futures. A cancel cancels the call's future, and a guard is {@code withLease}.
 */
final class WithFutures implements Calls {
  private final Gates gates;
  private final Executor actions = Executors.newCachedThreadPool();

  WithFutures(Gates gates) {
    this.gates = gates;
  }

  @Override
  public Outcome<Object> once(Tenure client, Step step) throws Exception {
    return await(
        step,
        () ->
            client
                .async()
                .once(
                    step.name(),
                    step.codec(),
                    step.options(),
                    lease ->
                        act(step, List.of(lease))
                            .thenApply(how -> Values.read(step.type(), how.text("value")))));
  }

  @Override
  public Consumed consume(Tenure client, Step step) throws Exception {
    AsyncTenure async = client.async();
    return await(
        step, () -> async.consume(step.name(), step.options(), lease -> act(step, List.of(lease))));
  }

  @Override
  public ObjectNode lease(Tenure client, Step step) throws Exception {
    return await(
        step,
        () ->
            client
                .async()
                .withLease(
                    step.name(),
                    step.options(),
                    lease -> act(step, List.of(lease)).thenCompose(how -> end(step, lease, how))));
  }

  @Override
  public void extend(Tenure client, Step step) throws Exception {
    Duration lease = step.duration("lease_ms").orElseThrow();
    await(step, () -> client.async().extend(step.name(), step.token(), lease, Options.defaults()));
  }

  @Override
  public void lock(Tenure client, Step step) throws Exception {
    await(
        step,
        () ->
            client
                .async()
                .lock(
                    step.name(),
                    step.lockOptions(),
                    lock -> {
                      CompletableFuture<Step> gate = gates.arrive(step, lock);
                      if (!step.is("stubborn")) {
                        lock.lost().thenAccept(gate::completeExceptionally);
                      }
                      return after(step, gate, how -> gates.obey(how, lock::lost, lock::keep));
                    }));
  }

  @Override
  public void holders(Tenure client, Step step) throws Exception {
    AtomicLong left = new AtomicLong(step.line.path("count").asLong());
    CompletableFuture<Void> enough = new CompletableFuture<>();
    CompletableFuture<Void> watch =
        client
            .async()
            .holders(
                step.name(),
                holder -> {
                  if (!enough.isDone()) {
                    Driver.report(Reports.seen(step, holder));
                  }
                  if (left.decrementAndGet() == 0) {
                    enough.complete(null);
                  }
                });
    try {
      await(step, () -> CompletableFuture.anyOf(watch, enough));
    } finally {
      watch.cancel(true);
    }
  }

  private static CompletableFuture<ObjectNode> end(Step step, Lease lease, Step how) {
    if (how.text("then").equals("return")) {
      Object value = Values.read(step.type(), how.text("value"));
      return lease
          .recordAsync(step.codec(), value)
          .thenApply(done -> Reports.of("ran", step, value));
    }
    CompletableFuture<Void> left =
        how.text("then").equals("release") ? lease.releaseAsync() : completedFuture(null);
    return left.thenApply(done -> Reports.of("ok"));
  }

  @Override
  public Outcomes<Object> many(Tenure client, Step step) throws Exception {
    AsyncTenure async = client.async();
    if (step.is("together")) {
      return await(
          step,
          () ->
              async.onceTogether(
                  step.items(),
                  step.codec(),
                  step.options(),
                  (keys, leases) -> act(step, leases).thenApply(how -> List.<Object>copyOf(keys))));
    }
    return await(
        step,
        () ->
            async.onceMany(
                step.items(),
                step.codec(),
                step.options(),
                (key, lease) -> act(step, List.of(lease)).<Object>thenApply(how -> key)));
  }

  private CompletableFuture<Step> act(Step step, List<Lease> leases) {
    return after(step, gates.arrive(step, leases), how -> gates.pass(step, how, leases));
  }

  private interface Work {
    Step run(Step how) throws Exception;
  }

  private CompletableFuture<Step> after(Step step, CompletableFuture<Step> gate, Work work) {
    if (!step.is("stubborn")) {
      // The call is cancelled first. Then its action stops, with an error of its own.
      step.onCancel(() -> gate.completeExceptionally(new Gates.Thrown()));
    }
    return gate.thenApplyAsync(
        how -> {
          try {
            return work.run(how);
          } catch (Exception error) {
            throw new CompletionException(error);
          }
        },
        actions);
  }

  private static <T> T await(Step step, Supplier<CompletableFuture<T>> start) throws Exception {
    CompletableFuture<CompletableFuture<T>> call = new CompletableFuture<>();
    step.onCancel(() -> call.thenAccept(started -> started.cancel(true)));
    call.complete(start.get());
    try {
      return call.join().get();
    } catch (ExecutionException failure) {
      throw (Exception) failure.getCause();
    }
  }
}
