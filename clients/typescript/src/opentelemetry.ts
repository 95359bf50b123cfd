/** OpenTelemetry spans and metrics for `once`, `lock` and the middleware. */

import {
  type Attributes,
  type Context,
  type Counter,
  type Histogram,
  type MeterProvider,
  type Span,
  SpanStatusCode,
  type Tracer,
  type TracerProvider,
  context,
  createContextKey,
  isSpanContextValid,
  metrics,
  trace,
} from "@opentelemetry/api";

import type { Holding, Telemetry, Trace, Watch } from "./call/trace.js";
import type { Client } from "./client/client.js";
import type { Running } from "./idempotency/running.js";
import type { Key } from "./value/commands.js";
import {
  AlreadyInProgress,
  FingerprintMismatch,
  LeaseLost,
  NoResult,
  NotRecorded,
  OutcomeUnknown,
  TenureError,
  Unavailable,
} from "./value/errors.js";

const BUCKETS = [
  0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300,
];
const FAULTS = [
  "failed",
  "lost",
  "not_recorded",
  "refused",
  "store_unreachable",
  "internal",
  "lease_lost",
  "record_unreadable",
  "response_broken",
];
const CALL = createContextKey("tenure.call");
/** The key of `suppressTracing` in `@opentelemetry/core`, which a program need not have installed. */
const SUPPRESS_TRACING = createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING");

/** The options of {@link instrument}. */
export interface InstrumentOptions {
  /** The provider of the tracer for Tenure's spans. The default is the global provider. */
  readonly tracerProvider?: TracerProvider | undefined;
  /**
   * The provider of the meter for Tenure's metrics. The default is the global provider, which must
   * be registered before you call `instrument`.
   */
  readonly meterProvider?: MeterProvider | undefined;
  /**
   * Adds each call's key to its span, as the attribute `tenure.key`. The default is false, because
   * keys can contain personal data.
   */
  readonly includeKeys?: boolean | undefined;
}

/**
 * Turns on OpenTelemetry spans and metrics for a client's `once` and `lock` calls, and for the
 * requests of every middleware that uses the client. Requests that the middleware passes straight
 * to the handler, such as a GET by default, are not instrumented.
 */
export function instrument(client: Client, options: InstrumentOptions = {}): void {
  client.cluster.telemetry = new Instruments(options, (message) => {
    client.cluster.log.warn(message);
  });
}

class Instruments implements Telemetry {
  readonly tracer: Tracer;
  readonly calls: Counter;
  readonly waits: Histogram;
  readonly actions: Histogram;
  readonly includeKeys: boolean;
  /** The error codes of the middleware's own responses. */
  readonly codes = new WeakMap<object, string>();
  readonly #owned = new WeakSet<object>();
  #warn: ((message: string) => void) | undefined;

  constructor(options: InstrumentOptions, warn: (message: string) => void) {
    const meter = (options.meterProvider ?? metrics).getMeter("tenure");
    const seconds = (name: string, description: string) =>
      meter.createHistogram(name, {
        description,
        unit: "s",
        advice: { explicitBucketBoundaries: BUCKETS },
      });
    this.tracer = (options.tracerProvider ?? trace).getTracer("tenure");
    this.calls = meter.createCounter("tenure.client.calls", {
      description: "Calls by outcome",
      unit: "{call}",
    });
    this.waits = seconds("tenure.client.wait.duration", "Time to acquire a key");
    this.actions = seconds("tenure.client.action.duration", "Time in the action");
    this.includeKeys = options.includeKeys === true;
    this.#warn = warn;
  }

  /** Keeps the errors of a tracer or meter from the call. */
  harmless<T>(work: () => T): T | undefined {
    try {
      return work();
    } catch {
      this.#warn?.("OpenTelemetry threw an error, so spans or metrics are missing");
      this.#warn = undefined;
      return undefined;
    }
  }

  async call<Held extends Holding, T, R>(
    { key, operation, scope }: { operation: "once" | "lock"; scope: string; key: Key },
    action: (held: Held) => T | Promise<T>,
    run: (action: (held: Held) => Promise<T>) => Promise<R>,
  ): Promise<R> {
    const call = new Call(this, operation, scope);
    const watched = async (held: Held) => {
      call.act(held);
      try {
        const value = await call.enter(() => action(held));
        call.acted("ran");
        return value;
      } finally {
        call.acted("failed");
      }
    };
    this.#owned.add(watched);
    call.wait(key);
    try {
      const result = await context.with(call.context, () => run(watched));
      call.acted("replayed");
      return result;
    } catch (error) {
      call.fail(error);
      throw error;
    } finally {
      call.end();
    }
  }

  owns(action: object): boolean {
    return this.#owned.has(action);
  }

  async request<R>(service: string, admit: (watch: Watch) => Promise<R>): Promise<R> {
    const call = new Call(this, "request", service);
    let admitted: R;
    try {
      admitted = await context.with(call.context, () => admit(call));
    } catch (error) {
      call.fail(error);
      call.end();
      throw error;
    }
    if (typeof admitted !== "object" || admitted === null) {
      return admitted;
    }
    if ("lease" in admitted) {
      const running = admitted as unknown as Running;
      running.watch = call;
      call.act(running.lease);
    } else {
      call.begin();
      call.acted("replayed");
      call.responded(admitted);
      call.end();
    }
    return admitted;
  }

  refused(reply: object, code: string): void {
    this.codes.set(reply, code);
  }

  trace(): Trace | undefined {
    return this.harmless(() => {
      const active = context.active();
      const call = active.getValue(CALL) as Call | undefined;
      const span = call === undefined ? trace.getSpan(active) : call.sender(trace.getSpan(active));
      return span && isSpanContextValid(span.spanContext()) ? new Sender(this, span) : undefined;
    });
  }
}

class Sender implements Trace {
  readonly traceparent: string;
  readonly #isSampled: boolean;

  constructor(
    private readonly instruments: Instruments,
    private readonly span: Span,
  ) {
    const { spanId, traceFlags, traceId } = span.spanContext();
    this.#isSampled = (traceFlags & 1) === 1;
    this.traceparent = `00-${traceId}-${spanId}-0${String(traceFlags & 1)}`;
  }

  join(first: Trace | undefined): Trace {
    if (!(first instanceof Sender && first.#isSampled)) {
      return this;
    }
    this.instruments.harmless(() => {
      if (first.span !== this.span && this.span.isRecording()) {
        // The SDKs for an API before 1.9 cannot add a link.
        (this.span as Partial<Span>).addLink?.({ context: first.span.spanContext() });
      }
    });
    return first;
  }

  uninstrumented<T>(send: () => T): T {
    return context.with(context.active().setValue(SUPPRESS_TRACING, true), send);
  }
}

/** The span of one call, and of its current phase. */
class Call implements Watch {
  readonly context = context.active().setValue(CALL, this);
  readonly #instruments: Instruments;
  readonly #labels: Attributes;
  readonly #name: string;
  #state: "new" | "begun" | "ended" = "new";
  #span: Span | undefined;
  #action: Span | undefined;
  #phase: { span: Span | undefined; histogram: Histogram; began: number } | undefined;
  #outcome: string | undefined;
  #errorType: string | undefined;
  #route: string | undefined;
  #tookOver = false;

  constructor(instruments: Instruments, operation: string, scope: string) {
    this.#instruments = instruments;
    this.#name = `tenure.${operation}`;
    this.#labels = { "tenure.operation": operation, "tenure.scope": scope };
  }

  /** A request that passes through never begins. */
  begin(): void {
    if (this.#state === "new") {
      this.#state = "begun";
      this.#span = this.#start(this.#name, this.#labels);
    }
  }

  route(template: string | undefined): void {
    this.#route = template;
  }

  wait(key: Key): void {
    this.begin();
    if (this.#instruments.includeKeys) {
      this.#instruments.harmless(() => this.#span?.setAttribute("tenure.key", String(key)));
    }
    this.#beginPhase("tenure.acquire", this.#instruments.waits);
  }

  act(held: Holding): void {
    this.#tookOver = held.isTakeover ?? held.tookOver !== null;
    this.#action = this.#beginPhase("tenure.action", this.#instruments.actions);
  }

  enter<T>(work: () => T): T {
    return context.with(
      this.#within(this.#phase?.span ?? this.#span, context.active().setValue(CALL, this)),
      work,
    );
  }

  /** The span that a node's spans belong under, if `active` is the active one. */
  sender(active: Span | undefined): Span | undefined {
    const isOwn = active === trace.getSpan(this.context) || active === this.#action;
    return isOwn ? (this.#phase?.span ?? this.#span ?? active) : active;
  }

  acted(outcome: string): void {
    this.#endPhase();
    this.#outcome ??= outcome;
  }

  responded(reply: unknown): void {
    this.#outcome = this.#instruments.codes.get(Object(reply) as object) ?? this.#outcome;
  }

  fail(error: unknown): void {
    this.#errorType = error instanceof Error ? error.name : undefined;
    this.#outcome = outcomeOf(error, this.#outcome);
  }

  end(): void {
    if (this.#state !== "begun") {
      return;
    }
    this.#state = "ended";
    this.#endPhase();
    const outcome = this.#outcome ?? "failed";
    const labels = {
      ...this.#labels,
      "tenure.outcome": outcome,
      ...(this.#route !== undefined && { route: this.#route }),
      ...(this.#tookOver && { "tenure.took_over": true }),
    };
    this.#instruments.harmless(() => {
      this.#instruments.calls.add(1, labels);
    });
    this.#instruments.harmless(() => {
      this.#span?.setAttributes(labels);
      if (FAULTS.includes(outcome)) {
        // The message of an error may contain a key.
        this.#span?.setAttribute("error.type", this.#errorType ?? outcome);
        this.#span?.setStatus({ code: SpanStatusCode.ERROR });
      }
      this.#span?.end();
    });
  }

  #within(span: Span | undefined, outer = this.context): Context {
    return span === undefined ? outer : trace.setSpan(outer, span);
  }

  #start(name: string, attributes: Attributes = {}): Span | undefined {
    const { tracer } = this.#instruments;
    return this.#instruments.harmless(() =>
      tracer.startSpan(name, { attributes }, this.#within(this.#span)),
    );
  }

  #beginPhase(name: string, histogram: Histogram): Span | undefined {
    this.#endPhase();
    this.#phase = { span: this.#start(name), histogram, began: performance.now() };
    return this.#phase.span;
  }

  #endPhase(): void {
    const phase = this.#phase;
    this.#phase = undefined;
    this.#instruments.harmless(() => phase?.span?.end());
    this.#instruments.harmless(() =>
      phase?.histogram.record((performance.now() - phase.began) / 1000, this.#labels),
    );
  }
}

/** The outcome of a call that threw. `ofAction` is that of its action, if it had begun. */
function outcomeOf(error: unknown, ofAction: string | undefined): string {
  if ((error instanceof NotRecorded ? error.cause : error) instanceof LeaseLost) {
    return "lost";
  }
  if (ofAction !== undefined) {
    return ofAction === "ran" && error instanceof NotRecorded ? "not_recorded" : "failed";
  }
  if (error instanceof AlreadyInProgress) {
    return error.fingerprintDiffers ? "key_reused" : "in_progress";
  }
  if (error instanceof FingerprintMismatch) {
    return "key_reused";
  }
  if (error instanceof NoResult) {
    return "replayed";
  }
  if (error instanceof Unavailable || error instanceof OutcomeUnknown) {
    return "store_unreachable";
  }
  return error instanceof TenureError ? "refused" : "cancelled";
}
