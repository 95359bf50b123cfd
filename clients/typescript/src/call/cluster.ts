/** What all calls of a client share: the way to its cluster, the time there, and the limits. */

import type { Payload } from "../value/answers.js";
import type { Codec } from "../value/codec.js";
import { WAIT_MAX_MS } from "../value/defaults.js";
import { InvalidArgument } from "../value/errors.js";
import { type ReadBackFailure, encode } from "../value/read-back.js";
import { Recordings } from "./background.js";
import { ClusterClock } from "./clock.js";
import { Context } from "./context.js";
import type { Secrets } from "./credential.js";
import type { Http } from "./http.js";
import { Lane } from "./lanes.js";
import { type Log, harmless } from "./log.js";
import type { Home } from "./home.js";
import { Pending } from "./pending.js";
import type { Renewer } from "./renewer.js";
import { Turns } from "./rotation.js";
import type { Route } from "./route.js";
import type { Telemetry } from "./trace.js";
import { Triage } from "./triage.js";

/**
 * The lanes of a client, with the most connections of each. A node refuses the commands of holders
 * last, so they share no batch with acquires. Heartbeats wait behind nothing else.
 */
const LANES = { acquires: 8, endings: 8, heartbeats: 8, others: 16 };
export type LaneName = keyof typeof LANES;
type Lanes = Readonly<Record<LaneName, Lane>>;
/** A far leader keeps a connection to the home node busy for long, so there are more of them. */
const HOME_LANES = { ...LANES, acquires: 32, endings: 32 };
/** Most sends that wait at a node. */
const WAITS = 32;
/** The waiters that take turns get `lockConnections` divided by this number. */
const TURNS_PART = 4;

/**
 * An event for metrics, passed to the client's `observer`. `what` says what happened to a record in
 * `scope`:
 *
 * - "ran": an action has run, and its record is complete, with or without a stored result.
 * - "replayed": `once`, `onceMany` or `onceTogether` found the record complete.
 * - "took_over": a caller took over from a holder whose lease had expired or was abandoned.
 * - "lost": a holder has lost its lease before it stored a result. This is reported when its
 *   lease ends.
 * - "waited": a call that was allowed to wait for another holder finished its acquire after `ms`,
 *   with or without success. Without another holder, that is one round trip. For the other events,
 *   `ms` is 0.
 */
export interface Event {
  readonly what: "ran" | "replayed" | "took_over" | "lost" | "waited";
  readonly scope: string;
  readonly ms: number;
}

/** The options of a single call. */
export interface CallOptions {
  /**
   * The time limit for one command of the call, such as its acquire, including retries. It excludes
   * the action, and queueing in the client during a burst. The call's `waitMs` is added, even in an
   * outage. The default is the client's `timeoutMs`, which is 10 s by default.
   *
   * If the call acquires a `Lease`, the limit does not carry over to your calls on that lease, or
   * to ending the lease after the action throws.
   */
  readonly timeoutMs?: number | undefined;
  /**
   * Cancels the call, unless its action has started. The call rejects with the signal's reason;
   * `onceMany` and `onceTogether` instead report the cancelled items as "failed". An acquire that
   * was already sent is withdrawn in the background, unless you passed its `attempt`. The methods
   * `complete`, `release` and `abandon` still deliver their commands.
   */
  readonly signal?: AbortSignal | undefined;
}

/** How long a call may take. `timeoutMs` comes on top of `waitMs`. */
export interface Limits {
  readonly timeoutMs: number;
  readonly sendTimeoutMs: number;
  readonly waitMs: number;
  /** Ends the call early. Then it throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /** Is called before each retry. `failure` makes the error with which the call would end now. */
  readonly onRetry?: ((failure: () => Error) => void) | undefined;
}

export interface ClusterSettings {
  readonly route: Route;
  readonly http: Http;
  readonly secrets: Secrets;
  readonly home: Home | undefined;
  readonly heartbeatThread: Renewer | undefined;
  readonly holder: string;
  readonly timeoutMs: number;
  readonly sendTimeoutMs: number;
  readonly recordWithinMs: number;
  readonly closeTimeoutMs: number;
  readonly lockConnections: number;
  readonly observer: ((event: Event) => void) | undefined;
  readonly strictResults: boolean;
  readonly onReadBackFailure: ((failure: ReadBackFailure) => void) | undefined;
  readonly log: Log;
}

/** The cluster of a client. */
export class Cluster {
  readonly clock = new ClusterClock();
  readonly recordings = new Recordings();
  readonly pending = new Pending();
  /** The requests that have run without a lease. */
  fallbacks = 0;
  /** Set by `tenure/opentelemetry`. */
  telemetry: Telemetry | undefined;
  /** The action that the running code is part of. Only a lock or `returnEarly` starts to track it. */
  actions: Context<{ readonly isRunning: boolean }> | undefined;
  readonly lanes: Lanes;
  /** The home node has its own, so that neither it nor the leader holds up the other. */
  readonly homeLanes: Lanes;
  readonly triage: Triage | undefined;
  readonly waits: Lane;
  readonly lockWaits: Lane;
  readonly lockTurns: Turns;
  readonly lockConnections: number;
  readonly closeTimeoutMs: number;
  readonly heartbeatThread: Renewer | undefined;
  readonly recordWithinMs: number;
  readonly route: Route;
  readonly http: Http;
  readonly secrets: Secrets;
  readonly home: Home | undefined;
  readonly holder: string;
  readonly timeoutMs: number;
  readonly sendTimeoutMs: number;
  readonly log: Log;
  readonly #settings: ClusterSettings;

  constructor(settings: ClusterSettings) {
    this.route = settings.route;
    this.http = settings.http;
    this.secrets = settings.secrets;
    this.home = settings.home;
    const lane = (connections: number) => new Lane(this.route, this.http, connections);
    const lanes = (sizes: typeof LANES) =>
      Object.fromEntries(Object.entries(sizes).map(([name, most]) => [name, lane(most)])) as Lanes;
    this.lanes = lanes(LANES);
    this.homeLanes = lanes(HOME_LANES);
    this.triage = this.home && new Triage(this.home, lane);
    this.waits = lane(WAITS);
    this.lockConnections = count(settings.lockConnections, "lockConnections");
    const forTurns = Math.ceil(this.lockConnections / TURNS_PART);
    this.lockWaits = lane(Math.floor(this.lockConnections * (1 - 1 / TURNS_PART)));
    this.lockTurns = new Turns(lane(forTurns), forTurns, this.lockConnections);
    this.closeTimeoutMs = duration(settings.closeTimeoutMs, "closeTimeoutMs");
    this.heartbeatThread = settings.heartbeatThread;
    this.recordWithinMs = duration(settings.recordWithinMs, "recordWithinMs");
    this.holder = settings.holder;
    this.timeoutMs = duration(settings.timeoutMs, "timeoutMs");
    this.sendTimeoutMs = duration(settings.sendTimeoutMs, "sendTimeoutMs");
    this.log = harmless(settings.log);
    this.#settings = settings;
  }

  /** The limits of a call. */
  limits(options: CallOptions, waitMs = 0): Limits {
    const { signal, timeoutMs = this.timeoutMs } = options;
    if (duration(waitMs, "waitMs") > WAIT_MAX_MS) {
      throw new InvalidArgument(`must be at most ${String(WAIT_MAX_MS)}`, "waitMs");
    }
    const { sendTimeoutMs } = this;
    return { timeoutMs: duration(timeoutMs, "timeoutMs"), sendTimeoutMs, waitMs, signal };
  }

  /** Checks the option `returnEarly`, and prepares for it. */
  prepareEarlyReturn(returnEarly: unknown = false): boolean {
    if (typeof returnEarly !== "boolean") {
      throw new InvalidArgument("must be a boolean", "returnEarly");
    }
    if (returnEarly) {
      this.actions ??= new Context();
    }
    return returnEarly;
  }

  /** Encodes a result. A failed read-back throws if `isStrict`, and is otherwise only reported. */
  encode(
    scope: string,
    codec: Codec,
    value: unknown,
    isStrict = this.#settings.strictResults,
  ): Payload | null {
    return encode(codec, value, ({ error, stored }) => {
      if (isStrict) {
        throw error;
      }
      const what = stored ? "duplicates may fail or get other data" : "duplicates get NoResult";
      this.log.warn(`${scope}: the codec cannot read a result back, so ${what}: ${String(error)}`);
      try {
        this.#settings.onReadBackFailure?.({ scope, stored, error });
      } catch (thrown) {
        this.log.warn(`onReadBackFailure failed: ${String(thrown)}`);
      }
    });
  }

  /** Passes an event to the observer. Its errors are only logged. */
  happened(what: Event["what"], scope: string, ms = 0): void {
    try {
      this.#settings.observer?.({ what, scope, ms });
    } catch (error) {
      this.log.warn(`the client's observer failed: ${String(error)}`);
    }
  }
}

/** Checks a length of time. It must be finite and not negative. */
export function duration(ms: number, name: string): number {
  if (!Number.isFinite(ms) || ms < 0) {
    throw new InvalidArgument("must be a finite number of milliseconds, not negative", name);
  }
  return ms;
}

/** Checks a limit on a number of things. It may be infinite. */
export function count(limit: number, name: string): number {
  if (!(limit >= 1 && Math.floor(limit) === limit)) {
    throw new InvalidArgument("must be an integer of at least 1", name);
  }
  return limit;
}
