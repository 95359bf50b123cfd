package tenure;

import java.time.Duration;
import java.util.Base64;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import tenure.internal.Call;
import tenure.internal.Json;
import tenure.internal.Limits;
import tenure.internal.Reply;
import tenure.internal.Text;
import tenure.internal.Time;
import tenure.internal.Wire;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/**
 * The commands: what each sends, and which answers settle it. A bad argument fails the future.
 *
 * <p>After a send whose outcome is unknown, only a success settles a call. A refusal does not, nor
 * does "in progress".
 */
final class Commands {
  /** How much later than the deadline of its call an acquire may still take the record. */
  private static final long SLACK = Time.SECOND;

  private static final long UNKNOWN = Long.MIN_VALUE;

  private final Wire wire;
  final String holder;
  private final Consumer<ResultWarning> warnings;
  private final EarlyResults early;

  /** Cluster time less this client's. The cluster may fall behind that, but hardly get ahead. */
  private volatile long clusterAhead = UNKNOWN;

  /** An answer, and a time before its send. A lease began after that. */
  record Timed<T>(T answer, long sentAt) {}

  Commands(Wire wire, String holder, Consumer<ResultWarning> warnings, EarlyResults early) {
    this.early = early;
    this.wire = wire;
    this.warnings = warnings;
    this.holder = Text.wellFormed("holder", holder);
  }

  /** The response to an acquire. The slots of a semaphore are records with names of their own. */
  record Claimed(AcquireOutcome outcome, Name record, int slot) {}

  /**
   * With {@code isForLease}, the client will end the lease. A grant that is on its way at a
   * cancellation is then still returned.
   */
  CompletableFuture<Timed<Claimed>> acquire(Attempt attempt, Limits limits, boolean isForLease) {
    Name name = attempt.target.names().get(0);
    boolean hasSlots = limitOf(attempt) > 1;
    return command(
        () -> acquireCall(attempt, limits, isForLease),
        limits,
        body -> {
          AcquireOutcome outcome = Answers.acquire(body, attempt.id);
          return hasSlots && outcome instanceof Acquired
              ? new Claimed(
                  outcome,
                  Name.of(name.scope(), Json.text(body, "key")),
                  (int) Json.whole(body, "slot"))
              : new Claimed(outcome, name, 0);
        });
  }

  CompletableFuture<AcquireOutcome> acquireOne(Attempt attempt, Limits limits) {
    return acquire(attempt, limits, false).thenApply(timed -> timed.answer().outcome());
  }

  CompletableFuture<AcquireAllOutcome> acquireAll(Attempt attempt, Limits limits) {
    return command(
            () -> acquireCall(attempt, limits, false),
            limits,
            body -> Answers.acquireAll(body, attempt.id))
        .thenApply(Timed::answer);
  }

  private static int limitOf(Attempt attempt) {
    return attempt.options.lock == null ? 1 : attempt.options.lock.limit;
  }

  private Call acquireCall(Attempt attempt, Limits limits, boolean isForLease) {
    Target target = attempt.target;
    Options options = attempt.options;
    LockOptions lock = options.lock;
    ObjectNode body =
        body(target, options)
            .put("attempt", Text.wellFormed("attempt", attempt.id))
            .put("holder", options.holder == null ? holder : options.holder)
            .put("lease_ms", Time.millis(options.lease));
    if (options.fingerprint != null) {
      body.put("fingerprint", Text.wellFormed("fingerprint", options.fingerprint));
    }
    if (target.isSeveral() && !options.wait.isZero()) {
      throw new InvalidArgumentException("wait", "an acquire of several records never waits");
    }
    boolean hasSlots = limitOf(attempt) > 1;
    if (hasSlots) {
      body.put("limit", lock.limit);
    }
    // A lock joins the queue with its first request, which therefore shares no batch.
    Call.Kind kind = lock == null ? target.kind(Call.Kind.ACQUIRE) : Call.Kind.ALONE;
    return new Call(
        kind, target.path(hasSlots ? "acquire_slot" : "acquire"), withTtl(body, options.ttl)) {
      private volatile boolean estimates = options.notAfterMs == null;
      private volatile boolean hasEstimate;

      /** A deadline keeps a delayed send from taking the record after its call has ended. */
      @Override
      protected ObjectNode body(long waitMs, long left) {
        ObjectNode send = Json.object().setAll(body);
        long until = Time.now() + Math.min(left, waitMs * Time.MS + limits.timeout()) + SLACK;
        attempt.sent(until);
        long ahead = clusterAhead;
        hasEstimate = estimates && ahead != UNKNOWN;
        if (hasEstimate) {
          send.put("not_after_ms", (ahead + until) / Time.MS);
        }
        return waitMs > 0 ? send.put("wait_ms", waitMs) : send;
      }

      @Override
      protected boolean goesOn(JsonNode answer, boolean mayWait) {
        if (hasEstimate && Answers.hasCode(answer, "too_late")) {
          estimates = false;
          clusterAhead = UNKNOWN;
          return true;
        }
        return mayWait && Answers.hasCode(answer, "in_progress");
      }

      @Override
      protected boolean lingers() {
        return isForLease;
      }

      @Override
      protected boolean mayResendEarly() {
        return isForLease && options.attempt == null;
      }

      @Override
      protected boolean isOfLock() {
        return lock != null;
      }

      @Override
      protected void reportOutage(String obstacle) {
        if (lock != null) {
          LockCall.warnOfOutage(target.names().get(0), obstacle);
        }
      }
    };
  }

  /** Ends the attempt's grant, if it has one. It never acquires. */
  CompletableFuture<?> withdraw(Name name, Attempt attempt, Limits limits) {
    ObjectNode body =
        Target.one(name).body().put("attempt", attempt.id).put("limit", limitOf(attempt));
    return wire.deliver(new Call(Call.Kind.ALONE, "/v1/withdraw", body), limits);
  }

  /** The holder, as soon as it is not {@code known} or the wait is over. */
  CompletableFuture<Optional<LockHolder>> holder(
      Name name, Optional<LockHolder> known, Limits limits) {
    Supplier<Call> call =
        () -> {
          ObjectNode body = Target.one(name).body();
          known.ifPresent(last -> body.put("token", last.token()));
          return new Call(Call.Kind.READ, "/v1/holder", body) {
            @Override
            protected ObjectNode body(long waitMs, long left) {
              return body.deepCopy().put("wait_ms", waitMs);
            }

            @Override
            protected boolean goesOn(JsonNode answer, boolean mayWait) {
              return mayWait && answer.path("token").asLong(0) == body.path("token").asLong(0);
            }

            @Override
            protected boolean waitsThroughOutage() {
              return false;
            }

            @Override
            protected boolean isOfLock() {
              return true;
            }
          };
        };
    return read(call, limits, Answers::holder);
  }

  CompletableFuture<Completed> complete(
      Target target, long token, Payload payload, Options options, Limits limits) {
    Supplier<Call> call =
        () -> {
          ObjectNode body = withTtl(body(target, options).put("token", token), options.ttl);
          if (payload != null) {
            write(payload, body.putObject("payload"));
          }
          return new Call(target.kind(Call.Kind.ENDING), target.path("complete"), body);
        };
    // A payload that fails a local check says nothing about the cluster's health.
    return Futures.attempt(() -> {
      Call checked = call.get();
      return command(() -> checked, limits, body -> completed(target, body))
          .thenApply(Timed::answer)
          .whenComplete((completed, error) -> early.noteComplete(error != null));
    });
  }

  private Completed completed(Target target, JsonNode body) {
    Completed completed = Answers.completed(body);
    if (body.has("not_kept")) {
      String limit = body.path("not_kept").path("limit").toString();
      warnings.accept(ResultWarning.oversized(target.names().get(0).scope(), limit));
    }
    return completed;
  }

  /** Whether a complete with this payload passes the local checks. */
  static boolean canSend(Payload payload) {
    try {
      if (payload != null) {
        ObjectNode body = Json.object();
        write(payload, body);
        var unused = new Call(Call.Kind.ENDING, "", body);
      }
      return true;
    } catch (TenureException refusal) {
      return false;
    }
  }

  private static void write(Payload payload, ObjectNode to) {
    if (payload.size() > Payload.MAX_BYTES) {
      throw new PayloadTooLargeException(Payload.MAX_BYTES, payload.size());
    }
    if (payload.type() != null) {
      to.put("type", Text.wellFormed("payload", payload.type()));
    }
    to.put("body", Base64.getEncoder().encodeToString(payload.body()));
    ObjectNode attributes = to.putObject("attributes");
    payload
        .attributes()
        .forEach((name, value) ->
            attributes.put(Text.wellFormed("payload", name), Text.wellFormed("payload", value)));
  }

  CompletableFuture<Timed<Extended>> extend(
      Target target, long token, Duration lease, Options options, Limits limits) {
    Supplier<Call> call =
        () ->
            new Call(
                target.kind(Call.Kind.HEARTBEAT),
                target.path("extend"),
                body(target, options)
                    .put("token", token)
                    .put("lease_ms", Time.millis(Time.checked("lease", lease)))) {
              @Override
              protected OptionalLong lease() {
                return OptionalLong.of(Time.nanos(lease));
              }
            };
    return command(call, limits, Answers::extended);
  }

  /** Sends a release or an abandon. If it is sent again, "absent" and "stolen" count as done. */
  CompletableFuture<Void> end(
      Ending ending, Target target, long token, Options options, Limits limits) {
    String command = ending == Ending.RELEASE ? "release" : "abandon";
    Supplier<Call> call =
        () ->
            new Call(
                target.kind(Call.Kind.ENDING),
                target.path(command),
                body(target, options).put("token", token));
    Function<JsonNode, At> read =
        body -> {
          Answers.expect(body, ending == Ending.RELEASE ? "released" : "abandoned");
          return Answers.at(body);
        };
    return command(call, limits, read)
        .handle((done, error) -> {
          if (error == null
              || (Futures.unwrap(error) instanceof OutcomeUnknownException unknown
                  && unknown.getCause() instanceof LeaseLostException lost
                  && !lost.reason().equals("completed"))) {
            return null;
          }
          throw new CompletionException(Futures.unwrap(error));
        });
  }

  CompletableFuture<Optional<StoredRecord>> get(Name name, Options options, Limits limits) {
    return read(
        () -> Call.read(checked("scope", name.scope()), checked("key", name.key()), options.stale),
        limits,
        Answers::stored);
  }

  private static String checked(String field, String text) {
    if (text.isEmpty()) {
      throw new InvalidArgumentException(field, "it is empty");
    }
    return Text.wellFormed(field, text);
  }

  CompletableFuture<Waited> await(Name name, Limits limits) {
    Supplier<Call> call =
        () ->
            new Call(Call.Kind.READ, "/v1/wait", Target.one(name).body()) {
              @Override
              protected ObjectNode body(long waitMs, long left) {
                return super.body(waitMs, left).deepCopy().put("timeout_ms", waitMs);
              }

              @Override
              protected boolean goesOn(JsonNode answer, boolean mayWait) {
                return mayWait && Answers.is(answer, "timeout");
              }
            };
    return read(call, limits, Answers::waited);
  }

  private static ObjectNode body(Target target, Options options) {
    return options.notAfterMs == null
        ? target.body()
        : target.body().put("not_after_ms", options.notAfterMs);
  }

  private static ObjectNode withTtl(ObjectNode body, Duration ttl) {
    return ttl == null ? body : body.put("ttl_ms", Time.millis(ttl));
  }

  private <T> CompletableFuture<T> read(
      Supplier<Call> call, Limits limits, Function<JsonNode, T> read) {
    return Futures.attempt(() -> wire.deliver(call.get(), limits))
        .thenApply(reply -> {
          try {
            return read.apply(reply.body());
          } catch (Json.OddAnswer odd) {
            throw new UnavailableException(
                "the node's response does not match the request: " + odd.getMessage());
          }
        });
  }

  private <T> CompletableFuture<Timed<T>> command(
      Supplier<Call> make, Limits limits, Function<JsonNode, T> read) {
    return Futures.attempt(() -> {
      Call call = make.get();
      return wire.deliver(call, limits)
          .thenApply(reply -> new Timed<>(settle(call, reply, read), reply.sentAt()));
    });
  }

  private <T> T settle(Call call, Reply reply, Function<JsonNode, T> read) {
    JsonNode body = reply.body();
    TenureException refusal;
    T answer;
    try {
      refusal = Answers.refusal(body);
      answer = refusal == null ? read.apply(body) : null;
      // Without a slot, the time is that of a read, which may be old.
      if (body.path("at").path("slot").isNumber()) {
        clusterAhead = Json.whole(body.path("at"), "now_ms") * Time.MS - Time.now();
      }
    } catch (Json.OddAnswer odd) {
      throw new OutcomeUnknownException(
          "the node's response does not match the command: " + odd.getMessage(),
          call.attempt(),
          null);
    }
    if (reply.unsettled() && (refusal != null || answer instanceof InProgress)) {
      TenureException seen =
          answer instanceof InProgress held ? new InProgressException(held) : refusal;
      throw new OutcomeUnknownException(
          "an earlier send got no response, and this retry does not reveal its outcome: "
              + seen.code(),
          call.attempt(),
          seen);
    }
    if (refusal != null) {
      throw refusal;
    }
    return answer;
  }
}
