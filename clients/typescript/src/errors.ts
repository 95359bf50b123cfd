/**
 * The errors of calls, and whether the write can still commit.
 *
 * Check `canCommit` first. If it is false, the command changed no record. If it is true, the
 * command may have committed, or may still commit. Then send it again with the same attempt or
 * token. `NotRecorded` always means that the action ran, and the client may still record its
 * result.
 */

import type { Payload, Replay } from "./answers.js";

/** The base class of all errors of this package. */
export class TenureError extends Error {
  override readonly name: string = "TenureError";
  /** Whether the write may have committed, or may still commit. */
  readonly canCommit: boolean = false;
}

/** A value is not valid in a request. `field` is its name, if it has one. */
export class InvalidArgument extends TenureError {
  override readonly name = "InvalidArgument";

  constructor(
    readonly detail: string,
    readonly field?: string,
  ) {
    const isNamed = field === undefined || detail.split(/[\s:]+/).includes(field);
    super(isNamed ? detail : `${field}: ${detail}`);
  }
}

/**
 * The node does not accept the name in the endpoint. Use its IP address, or configure the name on
 * the node.
 */
export class Forbidden extends TenureError {
  override readonly name = "Forbidden";
}

/** The cluster needs a credential, and does not know the given one, or it has expired. */
export class Unauthenticated extends TenureError {
  override readonly name = "Unauthenticated";
}

/** The credential is not allowed to do this. `verb` is what it lacks, such as "run". */
export class PermissionDenied extends TenureError {
  override readonly name = "PermissionDenied";

  constructor(
    detail: string,
    readonly verb?: string,
  ) {
    super(detail);
  }
}

/** A node refused the request for a reason that this version of the package does not know. */
export class Refused extends TenureError {
  override readonly name = "Refused";

  constructor(
    readonly detail: string,
    readonly code: string,
  ) {
    super(`${code}: ${detail}`);
  }
}

/** The disk is almost full. Only reads, release and purge still work. */
export class StorageFull extends TenureError {
  override readonly name = "StorageFull";
}

/**
 * The payload is over the limit (1 MiB). The lease is still held: complete with a smaller one.
 *
 * After a gateway's 413, `size` is that of the request, and `limit` only an upper bound.
 */
export class PayloadTooLarge extends TenureError {
  override readonly name = "PayloadTooLarge";

  constructor(
    readonly limit: number,
    readonly size: number,
  ) {
    super(`the payload has ${String(size)} bytes, the limit is ${String(limit)}`);
  }
}

/** The key was used before for another request, with another fingerprint. */
export class FingerprintMismatch extends TenureError {
  override readonly name = "FingerprintMismatch";

  constructor(
    readonly stored: string,
    readonly received: string,
  ) {
    super(`the record's fingerprint is ${stored}, the request's is ${received}`);
  }
}

/** The command's `notAfterMs` had passed when it was decided. */
export class TooLate extends TenureError {
  override readonly name = "TooLate";
}

/**
 * The lease is lost: `reason` is "absent", "stolen" or "completed".
 *
 * A {@link Lease} also uses other reasons. "expired" means that no heartbeat was answered in time,
 * so another caller may steal the record. "max_hold" means that `maxHoldMs` is over.
 * "completed", "released" and "abandoned" are used as soon as
 * the holder itself ends the lease.
 * `currentToken` is the token that stole or completed the record.
 */
export class LeaseLost extends TenureError {
  override readonly name = "LeaseLost";

  constructor(
    readonly reason: string,
    readonly currentToken: number | null = null,
  ) {
    super(`lease lost: the record is ${reason}`);
  }
}

/** No node accepted the request before the deadline, and nothing was proposed. */
export class Unavailable extends TenureError {
  override readonly name = "Unavailable";
}

/**
 * The command may have committed, or may still commit.
 *
 * It is safe to send the command again with the same `attempt` (for an acquire) or token (for other
 * commands). `seen` is the error or answer of a later send. It does not tell whether the earlier
 * send committed.
 */
export class OutcomeUnknown extends TenureError {
  override readonly name = "OutcomeUnknown";
  override readonly canCommit = true;
  readonly seen: unknown;
  readonly attempt: string | undefined;

  constructor(
    readonly detail: string,
    more: { seen?: unknown; attempt?: string } = {},
  ) {
    super(`the outcome is unknown: ${detail}`, "seen" in more ? { cause: more.seen } : {});
    this.seen = more.seen;
    this.attempt = more.attempt;
  }

  /** Returns this error with the `attempt` that a caller can resend to resume its acquire. */
  of(attempt: string): OutcomeUnknown {
    return new OutcomeUnknown(this.detail, { seen: this.seen, attempt });
  }
}

/**
 * Another attempt still holds the record after the wait. The action did not run here.
 *
 * `expired` says that its lease has ended in a manual scope. No retry helps until an operator acts.
 */
export class AlreadyInProgress extends TenureError {
  override readonly name = "AlreadyInProgress";

  constructor(
    readonly retryAfterMs: number,
    readonly holder: string,
    readonly token: number | null,
    readonly fingerprintDiffers = false,
    readonly expired = false,
  ) {
    const until = expired
      ? "its lease has expired in a manual scope, so an operator must check whether the action " +
        "had its effect, and then complete or release the record"
      : `its lease expires in ${String(retryAfterMs)} ms unless it is extended`;
    super(`held by ${holder || "another attempt"}: ${until}`);
  }
}

/** The record is already COMPLETE, so there is no lease for it. `replay` has its result. */
export class AlreadyComplete extends TenureError {
  override readonly name = "AlreadyComplete";

  constructor(readonly replay: Replay) {
    super("the record is complete");
  }
}

/**
 * `lease.transaction` cannot write or use its receipt: the table is missing, the result cannot be
 * stored, or the receipt is unfinished.
 */
export class ReceiptError extends TenureError {
  override readonly name = "ReceiptError";
}

/**
 * Throw this in an action that may have had its effect, for example after a timeout.
 *
 * The record is not released then. Its lease runs out, and the next holder sees `tookOver`, so that
 * it can look before it acts. Any other error ends the lease at once.
 */
export class Unsure extends Error {
  override readonly name = "Unsure";
}

/**
 * The action ran and returned `value`, but the result is not recorded.
 *
 * `cause` is the reason why the complete failed. If it is {@link OutcomeUnknown}, the record may be
 * COMPLETE all the same. Unless the lease is lost, the client goes on with heartbeats and retries for
 * `recordWithinMs`, and `client.close()` waits for that.
 */
export class NotRecorded extends TenureError {
  override readonly name: string = "NotRecorded";
  override readonly canCommit: boolean;

  constructor(
    detail: string,
    readonly value: unknown,
    readonly token: number,
    cause: unknown,
  ) {
    super(`the action ran, its result is not recorded: ${detail}`, { cause });
    this.canCommit = cause instanceof TenureError && cause.canCommit;
  }
}

/**
 * The result is over the payload limit. For one more lease, `client.complete` with `token` can
 * record a smaller one; the option `shrink` of `once` does that. Then, or when the client is closed,
 * the record is completed without a result, and duplicates get {@link NoResult}.
 */
export class ResultTooLarge extends NotRecorded {
  override readonly name = "ResultTooLarge";
  readonly limit: number;
  readonly size: number;

  constructor(value: unknown, token: number, cause: PayloadTooLarge) {
    super(cause.message, value, token, cause);
    this.limit = cause.limit;
    this.size = cause.size;
  }
}

/**
 * The codec cannot encode `value`. `cause` is the codec's error.
 *
 * The record is COMPLETE without a result, so the action does not run again. Duplicates get
 * {@link NoResult}.
 */
export class ResultNotSerializable extends NotRecorded {
  override readonly name = "ResultNotSerializable";

  constructor(value: unknown, token: number, cause: unknown) {
    super("it cannot be serialized", value, token, cause);
  }
}

/**
 * The action ran before, but its result is not available. Do not run it again.
 *
 * If `notKept` is true, the result was too large or could not be serialized. Else the codec cannot
 * decode `payload`.
 */
export class NoResult extends TenureError {
  override readonly name = "NoResult";

  constructor(
    detail: string,
    readonly payload: Payload | null,
    cause?: unknown,
    readonly notKept = false,
  ) {
    super(`the action ran before: ${detail}`, { cause });
  }
}
