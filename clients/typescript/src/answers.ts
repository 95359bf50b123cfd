/**
 * The answers of calls, each with all its fields. Look at `outcome`, or at `state` for a record.
 *
 * Fields that end in `Ms` are in milliseconds: a point in cluster time, or a length of time.
 */

import { toUtf8 } from "./bytes.js";
import { toJson } from "./json.js";

/** Where in the log and when a command or a read was decided. `slot` is null for a read. */
export interface At {
  readonly index: number;
  readonly slot: number | null;
  readonly term: number;
  readonly nowMs: number;
  /** Which node knew the answer: "leader", "forwarded" or "local". Older nodes do not say it. */
  readonly via?: string;
}

/** A stored result. *No payload* (null) differs from an empty one. */
export interface Payload {
  readonly body: Uint8Array;
  readonly type: string | null;
  readonly attributes: Readonly<Record<string, string>>;
}

/** Makes payloads. */
export const Payload = {
  /** A payload of text, in UTF-8. Throws a TypeError for half a surrogate pair. */
  ofText(text: string): Payload {
    if (!text.isWellFormed()) {
      throw new TypeError("the text is not valid Unicode");
    }
    const body = toUtf8(text);
    return { body, type: "text/plain; charset=utf-8", attributes: {} };
  },

  /** A payload of JSON. Throws a TypeError if JSON would lose a part of the value. */
  ofJson(value: unknown): Payload {
    const body = toUtf8(toJson(value));
    return { body, type: "application/json", attributes: {} };
  },
};

/** The previous holder, whose expired lease was stolen. */
export interface TookOver {
  readonly token: number;
  readonly holder: string;
  readonly acquiredMs: number;
}

/** The caller holds the record and must run the action. */
export interface Acquired {
  readonly outcome: "acquired";
  readonly token: number;
  readonly leaseUntilMs: number;
  readonly ttlUntilMs: number;
  /** Whether this attempt already held the record. */
  readonly resumed: boolean;
  readonly tookOver: TookOver | null;
  readonly attempt: string;
  readonly at: At;
}

/** The action ran before. This is its result. */
export interface Replay {
  readonly outcome: "replay";
  readonly token: number;
  readonly payload: Payload | null;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly at: At;
}

/** Another attempt holds the record. */
export interface InProgress {
  readonly outcome: "in_progress";
  /** What is left of the holder's lease. */
  readonly retryAfterMs: number;
  readonly holder: string;
  readonly token: number;
  /** Whether both requests have fingerprints, and these differ. */
  readonly fingerprintDiffers: boolean;
  /** Only if the lease has run out in a manual scope. Then an operator must end it. */
  readonly expired?: true;
  readonly at: At;
}

/**
 * The record is COMPLETE. After "already_complete", the same token had completed it before: the
 * first payload and times stay.
 */
export interface Completed {
  readonly outcome: "completed" | "already_complete";
  readonly token: number;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly at: At;
}

/** The record was released and is deleted. */
export interface Released {
  readonly outcome: "released";
  readonly at: At;
}

/** The lease has ended, and the record stays as if its holder had died. */
export interface Abandoned {
  readonly outcome: "abandoned";
  readonly at: At;
}

/** The lease is extended. It is never shortened. */
export interface Extended {
  readonly outcome: "extended";
  readonly token: number;
  readonly leaseUntilMs: number;
  readonly at: At;
}

/** A purge has run. `more` is true if there are further purgeable records. */
export interface Purged {
  readonly outcome: "purged";
  readonly deleted: number;
  readonly more: boolean;
  readonly at: At;
}

/** A record that is held. */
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

/** A record with its result. */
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

/** There is no such record. */
export interface RecordAbsent {
  readonly state: "absent";
  readonly at: At;
}

/**
 * What a wait has seen: the result, no record, a record whose lease has expired, or, at the end of
 * the wait, a record that is still held.
 */
export type Waited =
  | (Omit<Replay, "outcome"> & { readonly outcome: "complete" })
  | { readonly outcome: "absent" | "lease_expired"; readonly at: At }
  | { readonly outcome: "timeout"; readonly retryAfterMs: number; readonly at: At };

export type AcquireOutcome = Acquired | Replay | InProgress;
export type StoredRecord = RecordInProgress | RecordComplete | RecordAbsent;
export type Answer = Acquired | Replay | InProgress | Completed | Released | Abandoned | Extended;
