/** The client. */

import { acquire } from "./acquire.js";
import type {
  Abandoned,
  AcquireOutcome,
  Answer,
  Completed,
  Extended,
  Payload,
  Purged,
  Released,
  StoredRecord,
  Waited,
} from "./answers.js";
import { type CallOptions, type Cluster, type Limits, duration } from "./cluster.js";
import { type Codec, json } from "./codec.js";
import { type Command, type Key, keyText, newAttempt } from "./commands.js";
import { WAIT_MS } from "./defaults.js";
import { AlreadyComplete, type TenureError } from "./errors.js";
import { Lease } from "./lease.js";
import { type HeldLock, type Holder, type LockOptions, Locks } from "./locks.js";
import { Many, type ManyOptions, type ManyOutcome } from "./many.js";
import * as operations from "./operations.js";
import { Queue, Queues } from "./queue.js";
import { Reachability } from "./reachability.js";
import {
  type AcquireOptions,
  type LeaseOptions,
  type OnceOptions,
  type Outcome,
  type Role,
  Run,
  perform,
} from "./run.js";
import { type ClientOptions, openCluster } from "./settings.js";
import type { Telemetry } from "./telemetry.js";
import { attend, soon } from "./timers.js";

/**
 * A client of one cluster. Make one and share it in the process.
 *
 * The endpoints are addresses (`host:port`) of some nodes, either their HTTP or their RPC ports, or
 * of a gateway (`https://…`). The default is the environment variable TENURE_ENDPOINTS.
 */
export class Client implements AsyncDisposable {
  readonly #cluster: Cluster;
  readonly #codec: Codec;
  readonly #locks: Locks;
  readonly #queues = new Queues();

  constructor(endpoints?: string | readonly string[], options: ClientOptions = {}) {
    this.#cluster = openCluster(endpoints, options);
    this.#codec = options.codec ?? json;
    this.#locks = new Locks(this.#cluster);
  }

  /**
   * Runs `fn` once for a scope and key. Duplicates get what it returned.
   *
   * The call acquires the record, and waits up to `waitMs` for the result of another holder. It
   * sends heartbeats at a third of the lease while `fn` runs. Then it completes the record with the
   * returned value, as JSON.
   *
   * If `fn` throws, the lease ends as {@link Lease.end} says, and the error is thrown again. If the
   * complete fails, {@link NotRecorded} carries the value, and the client goes on trying.
   *
   * An abort of `signal` ends the call until `fn` starts. It does not stop `fn`, and what has run is
   * recorded.
   */
  async once<T>(
    scope: string,
    key: Key,
    fn: (lease: Lease) => T | Promise<T>,
    options: OnceOptions<T> = {},
  ): Promise<Outcome<T>> {
    const { telemetry } = this.#cluster;
    if (telemetry !== undefined && !telemetry.owns(fn)) {
      return this.#watchOnce(telemetry, scope, key, fn, options);
    }
    const run = new Run<T>(this.#cluster, this.#codec, scope, key, options);
    const returnEarly = this.#cluster.prepareEarlyReturn(options.returnEarly);
    // Calls outside of a request must not share this refusal.
    const refusal = run.refusal();
    if (refusal !== undefined) {
      throw refusal;
    }
    const name = run.name();
    let leads = true;
    for (let queue = this.#queues.get(name); queue; queue = this.#queues.get(name)) {
      if (!(await queue.follow(run))) {
        // The other call's action may hang, and may have run elsewhere since. So ask the cluster.
        // With the same attempt, it would give this call the other one's lease.
        run.attempt = run.attempt === queue.attempt ? newAttempt() : run.attempt;
        leads = false;
        break;
      }
      const shared = queue.result(run);
      if (shared !== undefined) {
        run.waited();
        return run.replay(shared);
      }
    }
    const led = new Queue(run.attempt);
    if (leads) {
      this.#queues.set(name, led);
    }
    try {
      const held = await run.hold();
      if (!(held instanceof Lease)) {
        led.share(held.payload);
        return run.replay(held.payload);
      }
      led.acquired();
      const value = await perform(held, fn, run.signal);
      const payload = await run.record(held, value, "later", returnEarly);
      // A joined result may still be rolled back, and a pending one refused.
      if (held.joins === undefined && !held.hasReturnedEarly) {
        led.share(payload);
      }
      return { outcome: "ran", value };
    } catch (error) {
      led.fail(error);
      throw error;
    } finally {
      if (leads) {
        this.#queues.delete(name);
      }
      led.end();
    }
  }

  /** A closure in `once` itself would cost each call an allocation. */
  #watchOnce<T>(
    telemetry: Telemetry,
    scope: string,
    key: Key,
    fn: (lease: Lease) => T | Promise<T>,
    options: OnceOptions<T>,
  ): Promise<Outcome<T>> {
    return telemetry.call({ operation: "once", scope, key }, fn, (action) =>
      this.once(scope, key, action, options),
    );
  }

  /**
   * Runs `fn` once per key for any number of items, such as the messages of a poll. `key` returns the
   * key of an item. A duplicate gets the stored result.
   *
   * The records are acquired in batches, and `fn` runs for each new one, in order. An error concerns
   * only its item. The result has an outcome for each item, and says how many may be committed.
   */
  async onceMany<Item, T>(
    scope: string,
    items: Iterable<Item>,
    key: (item: Item) => Key,
    fn: (item: Item, lease: Lease) => T | Promise<T>,
    options: ManyOptions<Item, T> = {},
  ): Promise<ManyOutcome<T>> {
    return new Many(this.#cluster, this.#codec, scope, key, options).each([...items], fn);
  }

  /**
   * Calls `fn` one time with all items whose keys have not run before, such as for a bulk insert. `fn`
   * returns a result for each item, in order, or nothing. If it throws, all their records are abandoned.
   */
  async onceTogether<Item, T = undefined>(
    scope: string,
    items: Iterable<Item>,
    key: (item: Item) => Key,
    // eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- it may return nothing
    fn: (items: Item[], leases: Lease[]) => readonly T[] | void | Promise<readonly T[] | void>,
    options: Omit<ManyOptions<Item, T>, "concurrency" | "onError"> = {},
  ): Promise<ManyOutcome<T>> {
    return new Many(this.#cluster, this.#codec, scope, key, options).together([...items], fn);
  }

  /**
   * Acquires a record and holds it, with heartbeats, until the returned lease ends:
   *
   *     await using lease = await client.lease("import", "customers");
   *
   * Throws {@link AlreadyComplete} or {@link AlreadyInProgress} if the record cannot be acquired,
   * and {@link LeaseLost} if it was acquired but lost again at once.
   */
  async lease(scope: string, key: Key, options: LeaseOptions = {}): Promise<Lease> {
    return this.leaseAs({ warnsOfLoss: true }, scope, key, options);
  }

  /** @internal As {@link lease}, for a wrapper of this package. */
  async leaseAs(role: Role, scope: string, key: Key, options: LeaseOptions): Promise<Lease> {
    const held = await new Run(this.#cluster, this.#codec, scope, key, options, role).hold();
    if (held instanceof Lease) {
      return held;
    }
    throw new AlreadyComplete(held);
  }

  /**
   * Acquires a record, and holds it with heartbeats while `fn` runs. If `fn` returns without a complete,
   * the record is released. If `fn` throws, the lease ends as {@link Lease.end} says. A lost lease is
   * only logged: for mutual exclusion, use {@link lock}.
   */
  async withLease<T>(
    scope: string,
    key: Key,
    fn: (lease: Lease) => T | Promise<T>,
    options: LeaseOptions = {},
  ): Promise<T> {
    const lease = await this.lease(scope, key, options);
    const value = await perform(lease, fn, options.signal);
    await lease.endAfter("left");
    return value;
  }

  /**
   * Runs `fn` while holding a distributed lock, and returns its value. Callers wait in FIFO order.
   * With `limit`, it is a semaphore. It is not reentrant.
   *
   * The lock is freed when `fn` returns or throws. If it is lost before, `lock.signal` is aborted,
   * and this throws {@link LeaseLost} when `fn` returns.
   */
  async lock<T>(
    scope: string,
    key: Key,
    fn: (lock: HeldLock) => T | Promise<T>,
    options: LockOptions = {},
  ): Promise<T> {
    const { telemetry } = this.#cluster;
    return telemetry === undefined
      ? this.#locks.run(scope, key, fn, options)
      : telemetry.call({ operation: "lock", scope, key }, fn, (block) =>
          this.#locks.run(scope, key, block, options),
        );
  }

  /**
   * Yields the current holder of a lock, or null, and then each change. It may skip a short-lived
   * holder. It throws if the cluster is unreachable, so that it never stays out of date.
   */
  holders(scope: string, key: Key, options: CallOptions = {}): AsyncGenerator<Holder | null> {
    return this.#locks.holders(scope, key, options);
  }

  /**
   * Acquires a record. Waits up to `waitMs` if another attempt holds it. No heartbeats are sent.
   *
   * All sends of the call carry the same attempt. It is a new one unless `attempt` is given: the
   * attempt of an {@link OutcomeUnknown}, or one that was stored before.
   */
  async acquire(scope: string, key: Key, options: AcquireOptions = {}): Promise<AcquireOutcome> {
    const { attempt = newAttempt(), fingerprint, leaseMs, ttlMs, waitMs = WAIT_MS } = options;
    const { holder } = this.#cluster;
    const command = { scope, key: keyText(key), leaseMs, ttlMs, fingerprint, attempt, holder };
    const limits = this.#cluster.limits(options, waitMs);
    const refusal = Reachability.refusal(this.#cluster, options);
    if (refusal !== undefined) {
      throw refusal;
    }
    const knownTo = options.attempt === undefined ? "error" : "caller";
    return (await acquire(this.#cluster, { do: "acquire", ...command, knownTo }, limits)).answer;
  }

  /**
   * Completes a record with the result of its action. When this resolves, a majority has it on disk.
   */
  async complete(
    scope: string,
    key: Key,
    token: number,
    payload: Payload | null = null,
    options: CallOptions & { readonly ttlMs?: number | undefined } = {},
  ): Promise<Completed> {
    const { ttlMs } = options;
    const command = { do: "complete", scope, key: keyText(key), token, payload, ttlMs } as const;
    const done = await this.#end(operations.complete, command, options);
    this.#cluster.recordings.supersede(token);
    return done;
  }

  /** Releases a record without a result. The next caller can acquire it. */
  async release(
    scope: string,
    key: Key,
    token: number,
    options: CallOptions = {},
  ): Promise<Released> {
    const command = { do: "release", scope, key: keyText(key), token } as const;
    return this.#end(operations.release, command, options);
  }

  /**
   * Ends a lease at once, and leaves the record as if its holder had died: the next holder sees
   * `mayHaveRun`. A cluster before version 5 refuses it.
   */
  async abandon(
    scope: string,
    key: Key,
    token: number,
    options: CallOptions = {},
  ): Promise<Abandoned> {
    const command = { do: "abandon", scope, key: keyText(key), token } as const;
    return this.#end(operations.abandon, command, options);
  }

  /** Extends the lease to at least `leaseMs` from now. This is the holder's heartbeat. */
  async extend(
    scope: string,
    key: Key,
    token: number,
    leaseMs: number,
    options: CallOptions = {},
  ): Promise<Extended> {
    const command = { do: "extend", scope, key: keyText(key), token, leaseMs } as const;
    const limits = this.#cluster.limits(options);
    return (await operations.extend(this.#cluster, command, limits)).answer;
  }

  /**
   * Reads a record. With `stale`, any node may answer, and the answer may be out of date.
   */
  async get(
    scope: string,
    key: Key,
    options: CallOptions & { readonly stale?: boolean } = {},
  ): Promise<StoredRecord> {
    const limits = this.#cluster.limits(options);
    return operations.get(
      this.#cluster,
      { scope, key: keyText(key) },
      options.stale ?? false,
      limits,
    );
  }

  /** Waits up to `waitMs` until a record is COMPLETE, absent, or its lease has expired. */
  async wait(scope: string, key: Key, waitMs: number, options: CallOptions = {}): Promise<Waited> {
    return operations.wait(
      this.#cluster,
      scope,
      keyText(key),
      this.#cluster.limits(options, waitMs),
    );
  }

  /** Deletes purgeable records: 1000 by default. The nodes also do this by themselves. */
  async purge(limit?: number, options: CallOptions = {}): Promise<Purged> {
    return operations.purge(this.#cluster, limit, this.#cluster.limits(options));
  }

  /**
   * Runs independent commands in one request. Returns an answer or an error for each, in order.
   */
  async batch(
    commands: readonly Command[],
    options: CallOptions = {},
  ): Promise<(Answer | TenureError)[]> {
    return operations.batch(this.#cluster, commands, this.#cluster.limits(options));
  }

  /**
   * Waits until the results that are still being recorded are, or are given up. Call it before the
   * process exits. After `timeoutMs`, by default never, it gives up the rest. It also cancels
   * {@link holders} and waiting {@link lock} calls, and later ones. Withdrawals get at most the
   * client's `closeTimeoutMs`.
   */
  async close(options: Pick<CallOptions, "timeoutMs"> = {}): Promise<void> {
    const { closeTimeoutMs, log, recordings } = this.#cluster;
    const timeoutMs =
      options.timeoutMs === undefined ? Infinity : duration(options.timeoutMs, "timeoutMs");
    const began = performance.now();
    this.#cluster.pending.isClosing = true;
    await this.#locks.close(timeoutMs);
    // A call that was aborted just now has yet to begin its cleanup.
    await new Promise<void>(soon);
    const { cleanups, others } = await recordings.finish(began + timeoutMs, began + closeTimeoutMs);
    if (cleanups > 0) {
      log.warn(
        `closed before ${String(cleanups)} withdrawals or endings were confirmed: their leases will expire`,
      );
    }
    if (others > 0) {
      log.warn(`closed before ${String(others)} leases had ended: their actions may run again`);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Sends a command that ends a lease. An abort ends only the caller's wait for it. */
  #end<C, T>(
    send: (cluster: Cluster, command: C, limits: Limits) => Promise<T>,
    command: C,
    { signal, timeoutMs }: CallOptions,
  ): Promise<T> {
    const done = send(this.#cluster, command, this.#cluster.limits({ timeoutMs }));
    this.#cluster.recordings.add({ done });
    return attend(done, signal);
  }

  /** How many requests have run without a lease, under the middleware's option `fallback`. */
  get fallbacks(): number {
    return this.#cluster.fallbacks;
  }

  /** How many results were not stored after their calls had returned, under `returnEarly`. */
  get earlyReturnFailures(): number {
    return this.#cluster.pending.failures;
  }

  /** @internal The default codec of results. */
  get codec(): Codec {
    return this.#codec;
  }

  /** @internal For the adapters of this package. */
  get cluster(): Cluster {
    return this.#cluster;
  }
}
