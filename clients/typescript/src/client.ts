/** The client. */

import type {
  AcquireOutcome,
  Answer,
  Completed,
  Extended,
  Payload,
  Purged,
  Released,
  Replay,
  StoredRecord,
  Waited,
} from "./answers.js";
import { type CallOptions, type Cluster, duration } from "./cluster.js";
import { type Codec, decode, json, withoutResult } from "./codec.js";
import { type Command, newAttempt } from "./commands.js";
import { LEASE_MS, WAIT_MS } from "./defaults.js";
import {
  AlreadyComplete,
  NotRecorded,
  PayloadTooLarge,
  ResultNotSerializable,
  ResultTooLarge,
  type TenureError,
} from "./errors.js";
import { Lease } from "./lease.js";
import * as operations from "./operations.js";
import { type Patience, Queue, waitLeftMs } from "./queue.js";
import { type ClientOptions, openCluster } from "./settings.js";

/** The options of a call that may acquire a record. */
export interface AcquireOptions extends CallOptions {
  /** How long the holder is protected without a heartbeat: 30 s. */
  readonly leaseMs?: number | undefined;
  /** How long the record is kept: 24 h. It counts from the acquire, and again from the completion. */
  readonly ttlMs?: number | undefined;
  /** How long to wait for another holder: by default not at all, and at most 24 h. */
  readonly waitMs?: number | undefined;
  /** A hash of the request: see {@link fingerprint}. A record with another one is refused. */
  readonly fingerprint?: string | undefined;
  /**
   * The caller's own id for this try. A caller that has stored it, and comes back with it after a
   * crash, gets its own lease again at once. Two callers must not share one.
   */
  readonly attempt?: string | undefined;
}

/** The options of {@link Client.once}. */
export interface OnceOptions<T> extends AcquireOptions {
  /** Turns the result into a payload: the client's, or JSON. */
  readonly codec?: Codec | undefined;
  /** Makes a smaller value from a result over the limit of 1 MiB. */
  readonly shrink?: ((value: T) => unknown) | undefined;
}

/** The action ran here, and returned `value`; or it ran before, and `value` is its stored result. */
export type Outcome<T> =
  | { readonly outcome: "ran"; readonly value: T }
  | { readonly outcome: "replayed"; readonly value: T };

/** The options of one run, with their defaults. */
interface Run extends Patience {
  readonly scope: string;
  readonly key: string;
  readonly leaseMs: number;
  readonly ttlMs: number | undefined;
  readonly fingerprint: string | undefined;
  readonly attempt: string;
  readonly codec: Codec;
  readonly shrink: ((value: never) => unknown) | undefined;
}

/**
 * A client of one cluster. Make one and share it in the process.
 *
 * The endpoints are addresses (`host:port`) of some nodes, either their HTTP or their RPC ports, or
 * of a gateway (`https://…`). The default is the environment variable TENURE_ENDPOINTS.
 */
export class Client {
  readonly #cluster: Cluster;
  readonly #codec: Codec;
  readonly #queues = new Map<string, Queue>();

  constructor(endpoints?: string | readonly string[], options: ClientOptions = {}) {
    this.#cluster = openCluster(endpoints, options);
    this.#codec = options.codec ?? json;
  }

  /**
   * Runs `fn` once for a scope and key. Duplicates get what it returned.
   *
   * The call acquires the record, and waits up to `waitMs` for the result of another holder. It
   * sends heartbeats at a third of the lease while `fn` runs. Then it completes the record with the
   * returned value, as JSON.
   *
   * If `fn` throws, the record is released and the error is thrown again. If it throws
   * {@link Unsure}, the record is not released, and the next holder sees `lease.tookOver`. If the
   * complete fails, the record is not released either, and {@link NotRecorded} carries the value.
   *
   * An abort of `signal` ends the call until `fn` starts. It does not stop `fn`, and what has run is
   * recorded.
   */
  async once<T>(
    scope: string,
    key: string,
    fn: (lease: Lease) => T | Promise<T>,
    options: OnceOptions<T> = {},
  ): Promise<Outcome<T>> {
    let run = this.#run(scope, key, options);
    const name = JSON.stringify([scope, key, run.fingerprint]);
    let queue = this.#queues.get(name);
    while (queue !== undefined) {
      if (!(await queue.follow(run))) {
        // The other call's action may hang, and may have run elsewhere since. So ask the cluster.
        // With the same attempt, it would give this call the other one's lease.
        run = run.attempt === queue.attempt ? { ...run, attempt: newAttempt() } : run;
        return this.#lead(new Queue(run.attempt), run, fn);
      }
      const shared = queue.result(run);
      if (shared !== undefined) {
        this.#waited(run);
        return this.#replayed(run, shared);
      }
      queue = this.#queues.get(name);
    }
    const led = new Queue(run.attempt);
    this.#queues.set(name, led);
    try {
      return await this.#lead(led, run, fn);
    } catch (error) {
      led.fail(error);
      throw error;
    } finally {
      this.#queues.delete(name);
      led.end();
    }
  }

  /**
   * Acquires a record and holds it, with heartbeats, until the returned lease ends:
   *
   *     await using lease = await client.lease("import", "customers");
   *
   * Throws {@link AlreadyComplete} or {@link AlreadyInProgress} if the record cannot be acquired,
   * and {@link LeaseLost} if it was acquired but lost again at once.
   */
  async lease(scope: string, key: string, options: AcquireOptions = {}): Promise<Lease> {
    const held = await this.#hold(this.#run(scope, key, options));
    if (held instanceof Lease) {
      return held;
    }
    throw new AlreadyComplete(held);
  }

  /**
   * Acquires a record. Waits up to `waitMs` if another attempt holds it. No heartbeats are sent.
   *
   * All sends of the call carry the same attempt. It is a new one unless `attempt` is given: the
   * attempt of an {@link OutcomeUnknown}, or one that was stored before.
   */
  async acquire(scope: string, key: string, options: AcquireOptions = {}): Promise<AcquireOutcome> {
    const { attempt = newAttempt(), fingerprint, leaseMs, ttlMs, waitMs = WAIT_MS } = options;
    const command = { do: "acquire", scope, key, leaseMs, ttlMs, fingerprint, attempt } as const;
    const limits = this.#cluster.limits(options, waitMs);
    return (await operations.acquire(this.#cluster, command, limits)).answer;
  }

  /**
   * Completes a record with the result of its action. When this resolves, a majority has it on disk.
   */
  async complete(
    scope: string,
    key: string,
    token: number,
    payload: Payload | null = null,
    options: CallOptions & { readonly ttlMs?: number | undefined } = {},
  ): Promise<Completed> {
    const { ttlMs } = options;
    const command = { do: "complete", scope, key, token, payload, ttlMs } as const;
    return operations.complete(this.#cluster, command, this.#cluster.limits(options));
  }

  /** Releases a record without a result. The next caller can acquire it. */
  async release(
    scope: string,
    key: string,
    token: number,
    options: CallOptions = {},
  ): Promise<Released> {
    const command = { do: "release", scope, key, token } as const;
    return operations.release(this.#cluster, command, this.#cluster.limits(options));
  }

  /** Extends the lease to at least `leaseMs` from now. This is the holder's heartbeat. */
  async extend(
    scope: string,
    key: string,
    token: number,
    leaseMs: number,
    options: CallOptions = {},
  ): Promise<Extended> {
    const command = { do: "extend", scope, key, token, leaseMs } as const;
    const limits = this.#cluster.limits(options);
    return (await operations.extend(this.#cluster, command, limits)).answer;
  }

  /**
   * Reads a record. With `stale`, any node may answer, and the answer may be out of date.
   */
  async get(
    scope: string,
    key: string,
    options: CallOptions & { readonly stale?: boolean } = {},
  ): Promise<StoredRecord> {
    const limits = this.#cluster.limits(options);
    return operations.get(this.#cluster, { scope, key }, options.stale ?? false, limits);
  }

  /** Waits up to `waitMs` until a record is COMPLETE, absent, or its lease has expired. */
  async wait(
    scope: string,
    key: string,
    waitMs: number,
    options: CallOptions = {},
  ): Promise<Waited> {
    return operations.wait(this.#cluster, scope, key, this.#cluster.limits(options, waitMs));
  }

  /** Deletes purgeable records: 1000 by default. The nodes also do this by themselves. */
  async purge(limit?: number, options: CallOptions = {}): Promise<Purged> {
    return operations.purge(this.#cluster, limit, this.#cluster.limits(options));
  }

  /**
   * Runs independent commands in one log entry. Returns an answer or an error for each, in order.
   */
  async batch(
    commands: readonly Command[],
    options: CallOptions = {},
  ): Promise<(Answer | TenureError)[]> {
    return operations.batch(this.#cluster, commands, this.#cluster.limits(options));
  }

  #run<T>(scope: string, key: string, options: OnceOptions<T>): Run {
    const { leaseMs = LEASE_MS, waitMs = WAIT_MS } = options;
    const limits = this.#cluster.limits(options, waitMs);
    return {
      ...limits,
      scope,
      key,
      leaseMs: duration(leaseMs, "leaseMs"),
      ttlMs: options.ttlMs,
      fingerprint: options.fingerprint,
      attempt: options.attempt ?? newAttempt(),
      codec: options.codec ?? this.#codec,
      shrink: options.shrink,
      began: performance.now(),
    };
  }

  async #lead<T>(
    queue: Queue,
    run: Run,
    fn: (lease: Lease) => T | Promise<T>,
  ): Promise<Outcome<T>> {
    const held = await this.#hold(run);
    if (!(held instanceof Lease)) {
      queue.share(held.payload);
      return this.#replayed(run, held.payload);
    }
    queue.acquired();
    let value: T;
    try {
      value = refuseGenerator(await fn(held));
    } catch (error) {
      await held.end(error);
      throw error;
    }
    held.keep();
    queue.ran = true;
    try {
      queue.share(await record(held, value, run));
    } finally {
      await held.end();
    }
    return { outcome: "ran", value };
  }

  /** Acquires the record of a run. */
  async #hold(run: Run): Promise<Lease | Replay> {
    const { attempt, fingerprint, key, leaseMs, scope, ttlMs } = run;
    const command = { do: "acquire", scope, key, leaseMs, ttlMs, fingerprint, attempt } as const;
    const limits = {
      timeoutMs: run.timeoutMs,
      sendTimeoutMs: this.#cluster.sendTimeoutMs,
      waitMs: waitLeftMs(run),
      signal: run.signal,
    };
    const holding = operations.hold(this.#cluster, command, limits);
    const { answer, sentAt } = await holding.finally(() => {
      this.#waited(run);
    });
    return answer.outcome === "replay"
      ? answer
      : new Lease(this.#cluster, { scope, key, leaseMs, acquired: answer, sentAt });
  }

  #replayed<T>(run: Run, payload: Payload | null): Outcome<T> {
    this.#cluster.happened("replayed", run.scope);
    return { outcome: "replayed", value: decode(run.codec, payload) as T };
  }

  #waited({ began, scope, waitMs }: Run): void {
    if (waitMs > 0) {
      this.#cluster.happened("waited", scope, performance.now() - began);
    }
  }
}

/** Records the result of an action that ran. Returns the stored payload. */
async function record(held: Lease, value: unknown, run: Run): Promise<Payload | null> {
  const { codec, shrink, timeoutMs } = run;
  let payload: Payload | null;
  let failure: { readonly why: unknown } | undefined;
  try {
    payload = codec.encode(value);
  } catch (error) {
    payload = withoutResult(error);
    failure = { why: error };
  }
  try {
    try {
      await held.complete(payload, { timeoutMs });
    } catch (error) {
      if (shrink === undefined || !(error instanceof PayloadTooLarge)) {
        throw error;
      }
      payload = codec.encode(shrink(value as never));
      await held.complete(payload, { timeoutMs });
    }
  } catch (error) {
    throw error instanceof PayloadTooLarge
      ? new ResultTooLarge(value, held.token, error)
      : new NotRecorded(String(error), value, held.token, error);
  }
  if (failure !== undefined) {
    throw new ResultNotSerializable(value, held.token, failure.why);
  }
  return payload;
}

/** A generator function has not run when it returns. */
function refuseGenerator<T>(value: T): T {
  if (Object.prototype.toString.call(value).endsWith("Generator]")) {
    throw new TypeError("a generator function does not run when it is called");
  }
  return value;
}
