package tenure;

import static java.util.Objects.requireNonNull;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Stream;
import tenure.internal.Cancellation;
import tenure.internal.Limits;
import tenure.internal.Time;

/** Follows the holder of one lock. */
final class HolderWatch {
  private static final long WAIT = 10 * Time.SECOND;

  private final Cluster cluster;
  private final Name name;
  private final Cancellation cancellation = new Cancellation();
  private Optional<LockHolder> known = Optional.empty();
  private boolean hasReported;

  HolderWatch(Cluster cluster, Name name) {
    this.cluster = cluster;
    this.name = requireNonNull(name, "name");
  }

  Stream<Optional<LockHolder>> stream() {
    return Stream.generate(
            () -> {
              Futures.checkInterrupt();
              return Futures.await(next(), false, cancellation::cancel);
            })
        .onClose(cancellation::cancel);
  }

  CompletableFuture<Void> forEach(Consumer<Optional<LockHolder>> listener) {
    CompletableFuture<Void> call = new CompletableFuture<>();
    call.whenComplete((done, error) -> cancellation.cancel());
    report(listener, call);
    return call;
  }

  private void report(Consumer<Optional<LockHolder>> listener, CompletableFuture<Void> call) {
    next()
        .whenComplete((holder, error) ->
            cluster.dispatch(() -> {
              if (error != null || call.isDone()) {
                Futures.pass(call, null, error);
                return;
              }
              try {
                listener.accept(holder);
                report(listener, call);
              } catch (Throwable thrown) {
                call.completeExceptionally(thrown);
              }
            }));
  }

  private CompletableFuture<Optional<LockHolder>> next() {
    CompletableFuture<Optional<LockHolder>> change = new CompletableFuture<>();
    ask(change);
    return change;
  }

  private void ask(CompletableFuture<Optional<LockHolder>> change) {
    Limits limits =
        new Limits(
            cluster.timeout, cluster.sendTimeout, hasReported ? WAIT : 0, null, cancellation);
    Futures.attempt(
            () -> {
              cluster.checkOpen();
              return cluster.commands.holder(name, known, limits);
            })
        .whenComplete((holder, error) -> {
          if (error != null) {
            Futures.pass(change, null, error);
          } else if (hasReported && holder.equals(known)) {
            ask(change);
          } else {
            known = holder;
            hasReported = true;
            change.complete(holder);
          }
        });
  }
}
