/** The options of the middleware, for all frameworks. */

import type { Log } from "../log.js";
import type { Isolation } from "../receipts/adapter.js";
import type { Db } from "../receipts/database.js";
import type { Problem } from "./problem.js";

type MaybePromise<T> = T | Promise<T>;

/** The sender of a request. An integer stands for its decimal text. An empty text is nobody. */
export type MaybePrincipal = string | number | bigint | null | undefined;

/** A handler's response, without the header fields that outer middleware has set. */
export interface HandlerResponse {
  readonly status: number;
  readonly headers: Headers;
  body: Uint8Array;
}

export interface FallbackOptions {
  /** How long to wait for the cluster, before the handler and again after it: 1 s. */
  readonly timeoutMs?: number | undefined;
  /**
   * Maximum number of fallbacks and receipt reads per client: 32. A further request waits for the
   * cluster or for a free place. Once an outage has outlasted the client's timeout, it gets 503 at once.
   */
  readonly limit?: number | undefined;
  /** How long requests skip the cluster after a failure: 5 s. */
  readonly cooldownMs?: number | undefined;
}

/** `R` is the framework's request, or its context. */
export interface IdempotencyOptions<R = unknown> {
  /**
   * The methods that are covered: POST and PATCH. Requests of other methods pass through as if the
   * middleware were not there, even if they have a key.
   */
  readonly methods?: readonly string[];
  /** The name of the header field with the key: `Idempotency-Key`. */
  readonly header?: string;
  /** Lets requests without a key pass through. By default they are refused. */
  readonly optional?: boolean;
  /**
   * Lets a request without a principal pass through unprotected, with or without a key. The first one
   * with a key is logged. By default such a request is refused.
   */
  readonly allowAnonymous?: boolean;
  /**
   * The paths that pass through before the principal or the body is read, such as `/login` or
   * `/auth/*`. A pattern matches the whole path as the client sent it, without the query. A `*` matches
   * any characters, including `/`. Exclude every route that issues credentials.
   */
  readonly exclude?: readonly string[];
  /**
   * Takes only keys in double quotes, as the IETF draft has them. By default a key without quotes is
   * taken, too. Both forms of a key are the same key.
   */
  readonly strict?: boolean;
  /**
   * Whether a response with this status is stored and replayed: by default each, except 307, 308,
   * 401, 407, 408, 419, 421, 425, 429, 499, 5xx, a 4xx with `Retry-After` and Tenure's own retryable
   * refusals, which ask for the request again. A response that is not stored is sent unchanged, and
   * its lease ends without a result.
   *
   * Store every status that can follow an effect that must not come twice.
   */
  readonly stores?: (status: number) => boolean;
  /** Decides in place of `stores` for each response whose body is within `responseLimit`. */
  readonly store?: (response: Readonly<HandlerResponse>) => MaybePromise<boolean>;
  /** Changes `headers` and `body` of the copy that is stored. The first client gets the original. */
  readonly strip?: (response: HandlerResponse) => MaybePromise<void>;
  /** What makes two requests the same, in place of method, path, query and body. It is hashed. */
  readonly fingerprint?: (request: R, body: Uint8Array) => MaybePromise<string | Uint8Array>;
  /** The media type and body of the middleware's own answers. Status and `Retry-After` stay. */
  readonly refusal?: (problem: Problem) => { type: string; body: string | Uint8Array };
  /**
   * An adapter or a `pg.Pool`. Each handler then runs in a transaction, which `transactionOf` returns,
   * and its response commits with its writes. A status from 400 on rolls those back.
   */
  readonly receipt?: Db;
  /** Logs a warning, once per route, if a success has not used the request's transaction: true. */
  readonly warnUnusedReceipt?: boolean;
  /** The isolation level of the request's transaction. By default that of the connection. */
  readonly isolation?: Isolation;
  /**
   * Maximum number of open request transactions on the pool. By default one less than the pool's
   * size, and no limit if the adapter does not know that size.
   */
  readonly transactionLimit?: number;
  /** How long a request waits for its transaction before it gets 503: 30 s. */
  readonly queueTimeoutMs?: number;
  /**
   * Rolls back and responds with 500 if an error handler turns the handler's error into a status
   * below 400. By default that response commits, with a warning. Express needs `reportErrors`.
   */
  readonly rollbackOnError?: boolean;
  /**
   * Runs a request on its receipt alone while the cluster is unavailable. It then cannot see a record
   * without a receipt, or a manual policy: docs/use/receipts.md says when that is safe.
   */
  readonly fallback?: boolean | FallbackOptions;
  /** How long a handler is protected without a heartbeat: 30 s. */
  readonly leaseMs?: number;
  /**
   * How long a response is kept after it was recorded: 24 h. Tell this to your clients, because a
   * later retry runs again.
   */
  readonly ttlMs?: number;
  /** How long a duplicate waits for the first response before it gets 409: not at all. */
  readonly waitMs?: number;
  /**
   * Sends the response before it is recorded, as in `once`. Without a receipt, a crash can then
   * repeat a request whose client saw success.
   */
  readonly returnEarly?: boolean;
  /** The longest `Retry-After`: one second. */
  readonly retryAfterMs?: number;
  /** Largest body of a covered request, in bytes: 1 MiB. It is held in memory. */
  readonly requestLimit?: number;
  /**
   * Largest body of a response that is stored, in bytes: 1 MiB, which is also the maximum. A larger
   * one is sent but not stored, and its request does not run again.
   */
  readonly responseLimit?: number;
  /**
   * Header fields of responses that are not stored, in addition to those of one connection or
   * message: Set-Cookie. Hours later, a replay could bring back a session that has ended.
   */
  readonly unstoredHeaders?: readonly string[];
  /**
   * For how long after its start a handler cannot see that its client has disconnected: 5 min. This
   * ends earlier when the response is recorded, or exceeds `responseLimit`.
   */
  readonly hideDisconnectMs?: number;
  /** Most handlers that run at a time, including those whose clients have disconnected: 1024. */
  readonly runningLimit?: number;
  /** Where failures go that no client hears of: `console`. */
  readonly log?: Pick<Log, "warn">;
}

type Hook =
  | "ttlMs"
  | "store"
  | "stores"
  | "strip"
  | "fingerprint"
  | "refusal"
  | "receipt"
  | "isolation"
  | "transactionLimit"
  | "rollbackOnError"
  | "returnEarly"
  | "fallback";

/** The options with their defaults. */
export type Settings<R> = Required<Omit<IdempotencyOptions<R>, Hook>> &
  Pick<IdempotencyOptions<R>, Hook>;
