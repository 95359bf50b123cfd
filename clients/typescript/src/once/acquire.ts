/** The acquire of one record, or of a slot of a semaphore: what it sends, and how it is given up. */

import { type Call, deliver } from "../call/client.js";
import { now } from "../call/clock.js";
import type { Cluster, Limits } from "../call/cluster.js";
import { type Timed, extend, settle } from "../call/operations.js";
import { type KnownTo, Withdrawal } from "../call/withdrawal.js";
import type { Acquired, AcquireOutcome, InProgress, Replay } from "../value/answers.js";
import { type Acquire, type Extend, bodyOf } from "../value/commands.js";
import { HEARTBEATS, REQUEST_WAIT_MAX_MS } from "../value/defaults.js";
import {
  AlreadyInProgress,
  FingerprintMismatch,
  OutcomeUnknown,
  Unavailable,
} from "../value/errors.js";
import type { Body } from "../value/reading.js";

/** How much later than the deadline of its call an acquire may still take the record. */
const SLACK_MS = 1000;

/** An acquire with its attempt and holder. Its deadline is set for each send. */
export type Attempt = Omit<Acquire, "notAfterMs"> & {
  readonly attempt: string;
  readonly holder: string;
  readonly knownTo: KnownTo;
  /** The number of a lock's slots. Only a lock sets it. */
  readonly limit?: number | undefined;
};

/** An answer, with the key and the slot of the record that it is about. */
export interface Placed<T> extends Timed<T> {
  readonly key: string;
  readonly slot: number;
}

/** Acquires a record, and sends no heartbeats. */
export function acquire(
  cluster: Cluster,
  command: Attempt,
  limits: Limits,
): Promise<Placed<AcquireOutcome>> {
  const withdrawal = new Withdrawal(cluster, command, command.knownTo);
  return send(cluster, command, limits, withdrawal, false).catch((error: unknown) => {
    throw withdrawal.giveUp(error, limits.signal);
  });
}

/**
 * Acquires a record for a holder that will act under the lease, which is counted from the send.
 *
 * After a long wait, much of the lease may be over on this count. If the first heartbeat is already
 * due, it is sent before the action starts.
 *
 * A grant that is on its way at an abort is still returned, so that the caller can end its lease.
 */
export function hold(
  cluster: Cluster,
  command: Attempt & { readonly leaseMs: number },
  limits: Limits,
  withdrawal: Withdrawal,
): Promise<Placed<Acquired | Replay>> {
  return send(cluster, command, limits, withdrawal, true)
    .then(({ answer, key, sentAt, slot }) => {
      if (answer.outcome === "in_progress") {
        throw busy(answer);
      }
      return answer.outcome === "acquired" && isBeatDue(sentAt, command.leaseMs)
        ? refresh(cluster, command, limits, { answer, key, sentAt, slot })
        : { answer, key, sentAt, slot };
    })
    .catch((error: unknown) => {
      const isOwn = command.knownTo !== "caller" && limits.signal?.aborted !== true;
      const refusal = isOwn ? refusalBehind(error) : undefined;
      if (refusal === undefined) {
        throw withdrawal.giveUp(error, limits.signal);
      }
      withdrawal.retire();
      throw refusal;
    });
}

/** The other holder or fingerprint that a resend has found, although the first send is unknown. */
function refusalBehind(error: unknown): AlreadyInProgress | FingerprintMismatch | undefined {
  const seen = error instanceof OutcomeUnknown ? error.seen : undefined;
  if (seen instanceof FingerprintMismatch) {
    return seen;
  }
  const answer = seen as AcquireOutcome | undefined;
  return answer?.outcome === "in_progress" ? busy(answer) : undefined;
}

function busy(answer: InProgress): AlreadyInProgress {
  const { expired, fingerprintDiffers, holder, retryAfterMs, token } = answer;
  return new AlreadyInProgress(retryAfterMs, holder, token, fingerprintDiffers, expired);
}

/** Each send has a deadline in cluster time, so that a delayed one does not take the record. */
function send(
  cluster: Cluster,
  command: Attempt,
  limits: Limits,
  withdrawal: Withdrawal,
  isForHolder: boolean,
): Promise<Placed<AcquireOutcome>> {
  const hasSlots = (command.limit ?? 1) > 1;
  let trustsClock = true;
  let diesMs: number | undefined;
  const body = (waitMs: number, leftMs: number) => {
    const livesMs = Math.min(leftMs, REQUEST_WAIT_MAX_MS + limits.timeoutMs) + SLACK_MS;
    diesMs = trustsClock ? cluster.clock.after(livesMs) : undefined;
    withdrawal.sending(livesMs);
    const fields: Record<string, unknown> = bodyOf(command);
    fields["not_after_ms"] = diesMs;
    if (waitMs > 0) {
      fields["wait_ms"] = waitMs;
    }
    if (hasSlots) {
      fields["limit"] = command.limit;
    }
    return fields;
  };
  const goesOn = ({ code }: Body, waits: boolean) => {
    if (code === "too_late" && diesMs !== undefined) {
      trustsClock = false;
      cluster.clock.forget();
      return true;
    }
    return code === "in_progress" && waits;
  };
  const call: Call = {
    method: "POST",
    path: hasSlots ? "/v1/acquire_slot" : "/v1/acquire",
    body,
    lane: "acquires",
    // A lock joins the node's queue with its first request.
    command: command.limit === undefined ? "acquire" : undefined,
    isOfLock: command.limit !== undefined,
    lingers: isForHolder,
    repeat: "named",
    noEarlyResend: !isForHolder || command.knownTo === "caller",
    goesOn,
    onSent: withdrawal.sent.bind(withdrawal),
  };
  return deliver(call, cluster, limits).then((reply) => {
    const answer = settle(cluster, command, reply) as AcquireOutcome;
    const isSlot = hasSlots && answer.outcome === "acquired";
    const { key, slot } = isSlot ? reply.body : { key: command.key, slot: 0 };
    if (typeof key !== "string" || typeof slot !== "number") {
      throw new OutcomeUnknown("invalid response to this command: it names no slot");
    }
    return { answer, key, sentAt: reply.sentAt, slot };
  });
}

function isBeatDue(sentAt: number, leaseMs: number): boolean {
  return now() >= sentAt + leaseMs / HEARTBEATS;
}

async function refresh(
  cluster: Cluster,
  { leaseMs, scope }: Attempt & { readonly leaseMs: number },
  limits: Limits,
  { answer, key, sentAt, slot }: Placed<Acquired>,
): Promise<Placed<Acquired | Replay>> {
  const ends = performance.now() + limits.timeoutMs;
  while (isBeatDue(sentAt, leaseMs)) {
    const timeoutMs = ends - performance.now();
    const sendTimeoutMs = Math.min(limits.sendTimeoutMs, leaseMs / HEARTBEATS);
    const left = { timeoutMs, sendTimeoutMs, waitMs: 0 };
    const beat: Extend = { do: "extend", scope, key, token: answer.token, leaseMs };
    try {
      ({ sentAt } = await extend(cluster, beat, left));
    } catch (error) {
      if (error instanceof Unavailable || error instanceof OutcomeUnknown) {
        const detail = "it was acquired, and no heartbeat has succeeded since";
        throw new OutcomeUnknown(detail, { seen: error });
      }
      throw error;
    }
  }
  return { answer, key, sentAt, slot };
}
