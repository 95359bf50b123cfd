/**
 * The answers of calls, each with all its fields. Look at `outcome`, or at `state` for a record.
 *
 * Fields that end in `Ms` are in milliseconds: a point in cluster time, or a length of time.
 */

import { toUtf8 } from "./bytes.js";
import { toJson } from "./exact.js";

/**
 * The position in the Raft log, and the cluster time, at which a command or a read was decided.
 * `slot` is the command's index in its log entry, or null if the response needed no entry, as for a
 * read or most duplicates.
 */
export interface At {
  readonly index: number;
  readonly slot: number | null;
  readonly term: number;
  readonly nowMs: number;
  /**
   * How the request was served: by the "leader", "forwarded" to the leader, or from a follower's
   * "local" copy. Absent if the response does not say.
   */
  readonly via?: string;
}

/**
 * A result as the cluster stores it: a body, a media type and attributes. A record completed
 * without a payload has `null` instead, which differs from an empty body. A result of `once` that
 * was too large or not serializable leaves an empty body of the type
 * `application/vnd.tenure.no-result`.
 */
export interface Payload {
  readonly body: Uint8Array;
  readonly type: string | null;
  readonly attributes: Readonly<Record<string, string>>;
}

/** Functions that create a payload, the stored form of a result. */
export const Payload = {
  /** Creates a UTF-8 text payload. Throws a TypeError if `text` has an unpaired surrogate. */
  ofText(text: string): Payload {
    if (!text.isWellFormed()) {
      throw new TypeError("the text is not valid Unicode");
    }
    const body = toUtf8(text);
    return { body, type: "text/plain; charset=utf-8", attributes: {} };
  },

  /**
   * Creates a JSON payload. As in `JSON.stringify`, a `Date` becomes a string, and undefined is
   * dropped from an object and becomes null in an array. Throws a TypeError for a value without a
   * JSON form, such as NaN, a bigint, bytes or a `Map`.
   */
  ofJson(value: unknown): Payload {
    const body = toUtf8(toJson(value));
    return { body, type: "application/json", attributes: {} };
  },
};

/** The previous holder of a record, whose expired or abandoned lease this caller took over. */
export interface TookOver {
  readonly token: number;
  readonly holder: string;
  readonly acquiredMs: number;
}

/**
 * The response to a successful acquire: the caller holds the lease, and can run the action. If
 * `resumed` or `tookOver` is set, the action may have run before.
 */
export interface Acquired {
  readonly outcome: "acquired";
  readonly token: number;
  readonly leaseUntilMs: number;
  readonly ttlUntilMs: number;
  /**
   * Whether an acquire with the same attempt ID already held this lease. If true, the action may
   * have run, and `tookOver` is null even if that acquire was a takeover.
   */
  readonly resumed: boolean;
  readonly tookOver: TookOver | null;
  readonly attempt: string;
  readonly at: At;
}

/**
 * The response to an acquire of a record that an earlier call has completed. `payload` is the
 * stored result, a marker for a dropped result (see {@link Payload}), or null if the holder gave
 * none.
 */
export interface Replay {
  readonly outcome: "replay";
  readonly token: number;
  readonly payload: Payload | null;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly at: At;
}

/**
 * The response to an acquire while another caller holds the lease, or while an expired lease waits
 * for an operator.
 */
export interface InProgress {
  readonly outcome: "in_progress";
  /**
   * The time left on the current holder's lease in milliseconds, or 0 if it has expired. Heartbeats
   * can extend it.
   */
  readonly retryAfterMs: number;
  readonly holder: string;
  readonly token: number;
  /** Whether both requests have fingerprints (request hashes), and these differ. */
  readonly fingerprintDiffers: boolean;
  /**
   * Set only if the lease has expired or was abandoned in a scope whose takeover policy is manual.
   * No other caller can take over until an operator resolves the record.
   */
  readonly expired?: true;
  readonly at: At;
}

/**
 * The response to a successful complete: the record is complete. The outcome "already_complete"
 * means that the record was already completed with this token, and keeps its first result.
 */
export interface Completed {
  readonly outcome: "completed" | "already_complete";
  /** The caller's own fencing token, echoed from the request. */
  readonly token: number;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly at: At;
}

/** The response to a successful release: the record is deleted. */
export interface Released {
  readonly outcome: "released";
  readonly at: At;
}

/**
 * The response to a successful abandon: the lease has ended but the record remains, so the next
 * holder sees `mayHaveRun`.
 */
export interface Abandoned {
  readonly outcome: "abandoned";
  readonly at: At;
}

/** The response to a successful extend. An extend never shortens a lease. */
export interface Extended {
  readonly outcome: "extended";
  /** The caller's own fencing token, echoed from the request. */
  readonly token: number;
  readonly leaseUntilMs: number;
  readonly at: At;
}

/**
 * The response to a purge, which deletes records whose TTL has ended. `more` is true if such
 * records remain.
 */
export interface Purged {
  readonly outcome: "purged";
  readonly deleted: number;
  readonly more: boolean;
  readonly at: At;
}

/** A record that was acquired and has no result yet. Its lease may have expired. */
export interface RecordInProgress {
  readonly state: "in_progress";
  readonly token: number;
  readonly holder: string;
  readonly acquiredMs: number;
  readonly leaseUntilMs: number;
  readonly leaseLeftMs: number;
  readonly ttlUntilMs: number;
  readonly fingerprint: string | null;
  readonly at: At;
}

/**
 * A completed record. `payload` is its stored result, a marker for a dropped result (see
 * {@link Payload}), or null if the holder gave none.
 */
export interface RecordComplete {
  readonly state: "complete";
  readonly token: number;
  readonly holder: string;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly payload: Payload | null;
  readonly fingerprint: string | null;
  readonly at: At;
}

/** The response to a read of a record that does not exist. */
export interface RecordAbsent {
  readonly state: "absent";
  readonly at: At;
}

/**
 * The state of a record when `client.wait` returns: complete, absent, in progress with an expired
 * lease, or still held when the wait timed out.
 */
export type Waited =
  | (Omit<Replay, "outcome"> & { readonly outcome: "complete" })
  | { readonly outcome: "absent" | "lease_expired"; readonly at: At }
  | { readonly outcome: "timeout"; readonly retryAfterMs: number; readonly at: At };

export type AcquireOutcome = Acquired | Replay | InProgress;
export type StoredRecord = RecordInProgress | RecordComplete | RecordAbsent;
export type Answer = Acquired | Replay | InProgress | Completed | Released | Abandoned | Extended;
