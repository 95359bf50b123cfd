/** `consume`. A broker counts every error against the message, so this call waits where `once` fails. */

import { now } from "../call/clock.js";
import type { Cluster } from "../call/cluster.js";
import { Context } from "../call/context.js";
import { isOutage } from "../call/outage.js";
import { anyOf, sleep, within } from "../call/timers.js";
import { chainOf } from "../lease/ending.js";
import { Lease } from "../lease/hold.js";
import { type OnceOptions, Run, perform } from "../once/run.js";
import { isInTransaction } from "../receipts/ambient.js";
import type { Codec } from "../value/codec.js";
import { type Key, keyText } from "../value/commands.js";
import { LEASE_MS, PAUSE_MIN_MS } from "../value/defaults.js";
import {
  AlreadyInProgress,
  FingerprintMismatch,
  InvalidArgument,
  LeaseLost,
  NotRecorded,
  ReceiptError,
  RetryLater,
  StorageFull,
  TenureError,
  Unavailable,
} from "../value/errors.js";

/** The maximum number of runs of one call that lose their lease or find their receipt busy. */
const MAX_RUNS = 3;
/** How long one attempt waits for another holder. */
const TRY_WAIT_MS = 5000;
/** How long the last attempt may take beyond `waitMs`. */
const GRACE_MS = 1000;
const BACKOFF_MAX_MS = 2000;
const DELAY_MIN_MS = 1000;
const DELAY_MAX_MS = 5000;
/** The minimum time between two warnings about the waits in one scope. */
const LOG_INTERVAL_MS = 60_000;
const KEY_CHARACTERS = 255;

/** The options of `consume`. */
export interface ConsumeOptions extends Pick<
  OnceOptions<unknown>,
  "codec" | "fingerprint" | "leaseMs" | "maxHoldMs" | "onError" | "signal" | "timeoutMs" | "ttlMs"
> {
  /**
   * How long the call may wait before it throws `RetryLater`. The time counts from the call's start
   * and includes outages, but never cuts an action short. With 0, the call makes one try. By default
   * there is no limit.
   */
  readonly waitMs?: number | undefined;
}

/** The result of `client.consume`. The message is done, so acknowledge it. */
export interface Consumed {
  /** True if this call ran the action, and false if the message was a duplicate. */
  readonly ran: boolean;
  /**
   * False if the action has returned, but the cluster has not stored that. The client keeps trying
   * in the background, unless the lease was lost. A duplicate may then run again.
   */
  readonly recorded: boolean;
}

type Action = (lease: Lease) => unknown;

/** What the `consume` calls of one client share. */
export class Consumers {
  readonly #closing = new AbortController();
  /** The leases of the `consume` actions around the running code. */
  readonly #around = new Context<readonly Lease[]>();
  readonly #loggedAt = new Map<string, number>();
  /**
   * The waits in each scope since its last lease or duplicate. Consumers loop over a short `waitMs`,
   * so no single call waits for a minute.
   */
  readonly #stalls = new Map<string, { since: number; latest: number }>();
  #hasFailed = false;

  constructor(
    readonly cluster: Cluster,
    readonly codec: Codec,
  ) {}

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  async consume(scope: string, key: Key, fn: Action, options: ConsumeOptions): Promise<Consumed> {
    const { waitMs = Infinity } = options;
    if (typeof waitMs !== "number" || !(waitMs >= 0)) {
      throw new InvalidArgument("must be a number of milliseconds, not negative", "waitMs");
    }
    for (const name of ["attempt", "join", "returnEarly"] as const) {
      if ((options as OnceOptions<unknown>)[name] !== undefined) {
        throw new InvalidArgument("consume does not have this option", name);
      }
    }
    if (isInTransaction()) {
      throw new InvalidArgument(
        "consume was called inside a transaction, whose commit could fail after the message is " +
          "recorded as done: begin the transaction inside the action",
      );
    }
    const text = keyText(key);
    const around = (this.#around.current ?? []).filter(({ isRunning }) => isRunning);
    const isSame = (outer: unknown) =>
      outer instanceof Lease && outer.isRunning && outer.scope === scope && outer.key === text;
    if ([...around, (this.cluster.actions ??= new Context()).current].some(isSame)) {
      throw new InvalidArgument("a nested consume of the same record would wait for itself");
    }
    // A closed client stays usable, but nothing would end a wait.
    const maxWaitMs = this.closing.aborted ? 0 : waitMs;
    return new Consumption(this, scope, text, options, maxWaitMs).run((lease) =>
      this.#around.run([lease, ...around], () => fn(lease)),
    );
  }

  /** Ends the waits of all calls. */
  close(): void {
    this.#closing.abort(new Unavailable("the client was closed while this call waited"));
  }

  noteProgress(scope: string): void {
    this.#stalls.delete(scope);
  }

  /** Logs what needs a person at once, and what normally passes only after a minute. */
  logWait(scope: string, cause: TenureError, waitedMs: number): void {
    const mayBeMisconfigured = !this.#hasFailed && !this.cluster.route.hasResponded;
    this.#hasFailed = true;
    if (this.#isDue(scope, cause, waitedMs) || mayBeMisconfigured) {
      this.cluster.log.warn(`a message in ${scope} is waiting: ${String(cause)}`);
    }
  }

  #isDue(scope: string, cause: TenureError, waitedMs: number): boolean {
    const passes =
      isHeld(cause) ||
      cause instanceof LeaseLost ||
      (isOutage(cause) && !(cause instanceof StorageFull));
    const time = performance.now();
    const stalledMs = this.#noteStall(scope, time);
    if (passes && Math.max(waitedMs, stalledMs) < LOG_INTERVAL_MS) {
      return false;
    }
    for (const [logged, at] of this.#loggedAt) {
      if (time - at >= LOG_INTERVAL_MS) {
        this.#loggedAt.delete(logged);
      }
    }
    if (this.#loggedAt.has(scope)) {
      return false;
    }
    this.#loggedAt.set(scope, time);
    return true;
  }

  /** Returns how long the scope has been stalled. */
  #noteStall(scope: string, time: number): number {
    for (const [stalled, { latest }] of this.#stalls) {
      if (time - latest >= LOG_INTERVAL_MS) {
        this.#stalls.delete(stalled);
      }
    }
    const since = this.#stalls.get(scope)?.since ?? time;
    this.#stalls.set(scope, { since, latest: time });
    return time - since;
  }
}

/** One call. Each of its runs acquires the record, and calls the action. */
class Consumption {
  readonly #began = performance.now();
  readonly #cluster: Cluster;
  #runs = 0;
  /** How the latest run has ended, unless its error is for the caller. */
  #ending: "unrecorded" | "gave_up" | "interrupted" | undefined;

  constructor(
    private readonly consumers: Consumers,
    private readonly scope: string,
    private readonly key: string,
    private readonly options: ConsumeOptions,
    private readonly waitMs: number,
  ) {
    this.#cluster = consumers.cluster;
  }

  /** A run throws what `once` would, so that it has the same span and metrics. */
  async run(action: Action): Promise<Consumed> {
    const { key, scope } = this;
    const once = this.#once.bind(this);
    for (;;) {
      try {
        const { telemetry } = this.#cluster;
        const ran = await (telemetry?.call({ operation: "once", scope, key }, action, once) ??
          once(action));
        return { ran, recorded: true };
      } catch (error) {
        const ending = this.#ending;
        this.#ending = undefined;
        if (ending === undefined) {
          throw error;
        }
        if (ending === "unrecorded") {
          this.#cluster.log.warn(`a message in ${scope} is done, but ${String(error)}`);
          return { ran: true, recorded: false };
        }
        if (ending === "gave_up" || this.#runs >= MAX_RUNS || !this.#mayWait) {
          throw retryLater(error as TenureError);
        }
      }
    }
  }

  get #leftMs(): number {
    return Math.max(0, this.#began + this.waitMs - performance.now());
  }

  get #mayWait(): boolean {
    return this.#leftMs > 0 && !this.consumers.closing.aborted;
  }

  /** Returns false for a duplicate. */
  async #once(action: Action): Promise<boolean> {
    // Closing the client ends the wait. The lease keeps the signal, and must see only the caller's.
    const closing = anyOf(this.waitMs > 0 ? this.consumers.closing : undefined);
    const { dispose, signal } = anyOf(this.options.signal, closing.signal);
    try {
      const lease = await this.#acquire(signal).finally(closing.dispose);
      this.consumers.noteProgress(this.scope);
      if (lease === undefined) {
        this.#cluster.happened("replayed", this.scope);
        return false;
      }
      await this.#perform(lease, action);
      await this.#record(lease);
      return true;
    } finally {
      dispose();
    }
  }

  async #acquire(signal: AbortSignal): Promise<Lease | undefined> {
    const began = performance.now();
    try {
      return await this.#tryUntilAnswered(signal);
    } catch (error) {
      if (isObstacle(error) && this.options.signal?.aborted !== true) {
        this.#ending = "gave_up";
      }
      throw error;
    } finally {
      if (this.waitMs > 0) {
        this.#cluster.happened("waited", this.scope, performance.now() - began);
      }
    }
  }

  async #tryUntilAnswered(signal: AbortSignal): Promise<Lease | undefined> {
    // The first try does not wait, so that a record that awaits an operator is logged at once.
    for (let tryWaitMs = 0, backoffMs = PAUSE_MIN_MS; ; tryWaitMs = TRY_WAIT_MS) {
      try {
        return await this.#try(tryWaitMs, signal);
      } catch (error) {
        if (signal.aborted || !isObstacle(error)) {
          throw error;
        }
        // A node or a gateway does not read a huge request, so it cannot name the invalid field.
        if (this.key.length > 2 * KEY_CHARACTERS) {
          throw new InvalidArgument(
            `must have at most ${String(KEY_CHARACTERS)} characters`,
            "key",
          );
        }
        this.consumers.logWait(this.scope, error, performance.now() - this.#began);
        backoffMs = isHeld(error) ? PAUSE_MIN_MS : Math.min(4 * backoffMs, BACKOFF_MAX_MS);
        if (this.#mayWait) {
          await sleep(Math.min(backoffMs * (0.5 + Math.random() / 2), this.#leftMs), signal);
        }
        if (!this.#mayWait) {
          throw error;
        }
      }
    }
  }

  /** One attempt. It is withdrawn if its outcome is unknown. */
  async #try(tryWaitMs: number, signal: AbortSignal): Promise<Lease | undefined> {
    const { consumers, key, options, scope } = this;
    const leftMs = this.#leftMs;
    const waitMs = Math.min(leftMs, tryWaitMs);
    const mostMs = this.waitMs > 0 ? leftMs - waitMs + GRACE_MS : Infinity;
    const timeoutMs = Math.min(this.#cluster.limits(options).timeoutMs, mostMs);
    const terms = { ...options, signal, timeoutMs, waitMs };
    const role = { hidesAttempt: true, hidesWait: true, hasRun: this.#runs > 0 };
    const held = await new Run(this.#cluster, consumers.codec, scope, key, terms, role).hold();
    if (!(held instanceof Lease)) {
      return undefined;
    }
    try {
      held.check();
      return held;
    } catch (error) {
      await held.endAfter("not_begun");
      throw error;
    }
  }

  async #perform(lease: Lease, action: Action): Promise<void> {
    const { maxHoldMs = Infinity, signal } = this.options;
    const holdUntil = now() + maxHoldMs;
    let mayRunAgain = true as boolean;
    let loss: LeaseLost | undefined;
    const watched = async () => {
      try {
        const value = await action(lease);
        mayRunAgain = false;
        return value;
      } catch (error) {
        mayRunAgain = now() < holdUntil && signal?.aborted !== true;
        loss = lossOf(lease);
        throw error;
      }
    };
    this.#runs += 1;
    try {
      await perform(lease, watched, signal);
    } catch (error) {
      const trouble = mayRunAgain ? ownTrouble(error, lease, loss ?? lease.loss) : undefined;
      this.#ending = trouble && "interrupted";
      throw trouble ?? error;
    }
  }

  /** Tries for one lease period. After that, the lease goes on trying by itself. */
  async #record(lease: Lease): Promise<void> {
    const { leaseMs = LEASE_MS, signal } = this.options;
    const until = performance.now() + leaseMs;
    const timeoutMs = Math.min(this.#cluster.limits(this.options).timeoutMs, leaseMs);
    try {
      await lease.complete(null, { timeoutMs, join: false });
    } catch (error) {
      if (error instanceof ReceiptError) {
        throw error;
      }
      await lease.end();
      await within(lease.settled(), until - performance.now(), undefined, signal).catch(() => 0);
      if (!lease.isRecorded) {
        this.#ending = "unrecorded";
        throw new NotRecorded(String(error), undefined, lease.token, error);
      }
    }
    await lease.endAfter("left");
  }
}

/** Whether a later attempt may succeed after this error of an acquire. */
function isObstacle(error: unknown): error is TenureError {
  const isFinal = error instanceof FingerprintMismatch || error instanceof InvalidArgument;
  return error instanceof TenureError && !isFinal;
}

/** Whether another caller has the record, with a lease that has not expired. */
function isHeld(cause: TenureError): cause is AlreadyInProgress & { expired: false } {
  return cause instanceof AlreadyInProgress && !cause.expired;
}

function retryLater(cause: TenureError): RetryLater {
  const delayMs = isHeld(cause) ? cause.retryAfterMs : DELAY_MAX_MS;
  return new RetryLater(Math.min(DELAY_MAX_MS, Math.max(DELAY_MIN_MS, delayMs)), cause);
}

/** Unlike `lease.loss`, this includes an operator's abandon, after which the record has the same token. */
function lossOf({ isRecorded, lost }: Lease): LeaseLost | undefined {
  const loss = lost.reason as LeaseLost | undefined;
  return isRecorded || ["released", "abandoned"].includes(loss?.reason ?? "") ? undefined : loss;
}

/** The loss of this lease, or its busy receipt, if that is why its action has thrown. */
function ownTrouble(
  thrown: unknown,
  { receiptError }: Lease,
  loss: LeaseLost | undefined,
): TenureError | undefined {
  const chain = chainOf(thrown);
  if (receiptError instanceof AlreadyInProgress && chain.has(receiptError)) {
    return receiptError;
  }
  // Many libraries throw an AbortError without the signal's reason.
  const isLoss = (name: unknown) => name === "LeaseLost" || name === "AbortError";
  return loss?.reason !== "max_hold" && [...chain.values()].some(isLoss) ? loss : undefined;
}
