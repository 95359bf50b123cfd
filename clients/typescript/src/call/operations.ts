/**
 * The operations: what each one sends, and which answers settle it.
 *
 * - After a send whose outcome is unknown, a call stays unknown until `acquired`, `replay`,
 *   `completed`, `already_complete`, `extended`, `released` or `abandoned` settles it.
 *   Refusals do not settle it.
 *   `too_late` and `in_progress` are refusals, too.
 * - If a release or an abandon is sent again, `absent` and `stolen` both count as done, because the
 *   token does not hold the record any more.
 */

import type {
  Abandoned,
  Acquired,
  Answer,
  Completed,
  Extended,
  Purged,
  Released,
  StoredRecord,
  Waited,
} from "../value/answers.js";
import {
  type Abandon,
  type Acquire,
  type Command,
  type Complete,
  type Extend,
  type Release,
  bodyOf,
  newAttempt,
} from "../value/commands.js";
import {
  FingerprintMismatch,
  InvalidArgument,
  LeaseLost,
  OutcomeUnknown,
  PayloadTooLarge,
  TenureError,
  TooLate,
  Unavailable,
} from "../value/errors.js";
import * as read from "../value/reading.js";
import {
  type Call,
  GatewayLimit,
  type Reply,
  concludeRefusal,
  deliver,
  isDecided,
} from "./client.js";
import type { Cluster, Limits } from "./cluster.js";
import { Withdrawal } from "./withdrawal.js";

/** Most bytes of a payload's body. */
export const PAYLOAD_BYTES = 1024 * 1024;
/** A complete with a larger payload shares no batch, and holds up none. */
const SHARED_BYTES = 64 * 1024;

/** An answer, and the time before its send on the clock of leases. The lease began after that. */
export interface Timed<T> {
  readonly answer: T;
  readonly sentAt: number;
}

/** Completes a record. A payload over the limit is refused here, before anything is sent. */
export async function complete(
  cluster: Cluster,
  command: Complete,
  limits: Limits,
): Promise<Completed> {
  checkSize(command);
  return settle(cluster, command, await send(cluster, command, limits)) as Completed;
}

/** Refuses a payload over the limit. A node would do the same. */
export function checkSize({ payload }: Pick<Complete, "payload">): void {
  const size = payload?.body.length ?? 0;
  if (size > PAYLOAD_BYTES) {
    throw new PayloadTooLarge(PAYLOAD_BYTES, size);
  }
}

/** Releases a record without a result. */
export async function release(
  cluster: Cluster,
  command: Release,
  limits: Limits,
): Promise<Released> {
  return settle(cluster, command, await send(cluster, command, limits)) as Released;
}

/** Ends a lease, and leaves the record as if its holder had died. */
export async function abandon(
  cluster: Cluster,
  command: Abandon,
  limits: Limits,
): Promise<Abandoned> {
  return settle(cluster, command, await send(cluster, command, limits)) as Abandoned;
}

/** Extends a lease. This is the holder's heartbeat. */
export async function extend(
  cluster: Cluster,
  command: Extend,
  limits: Limits,
): Promise<Timed<Extended>> {
  const reply = await send(cluster, command, limits);
  return { answer: settle(cluster, command, reply) as Extended, sentAt: reply.sentAt };
}

function send(cluster: Cluster, command: Command, limits: Limits): Promise<Reply> {
  const isLarge = command.do === "complete" && (command.payload?.body.length ?? 0) > SHARED_BYTES;
  const call: Call = {
    method: "POST",
    path: `/v1/${command.do}`,
    body: () => bodyOf(command),
    lane: isLarge ? "others" : command.do === "extend" ? "heartbeats" : "endings",
    command: isLarge ? undefined : command.do,
    leaseMs: command.do === "extend" ? shortestLeaseMs([command]) : undefined,
    repeat: "named",
  };
  return deliver(call, cluster, limits);
}

/**
 * The shortest lease among the extends. A lease that is not a number counts as 0: it is refused
 * later, and must set no timer.
 */
function shortestLeaseMs(commands: readonly Command[]): number | undefined {
  return commands.reduce<number | undefined>(
    (least, one) => (one.do === "extend" ? Math.min(least ?? Infinity, one.leaseMs) || 0 : least),
    undefined,
  );
}

/** Runs independent commands in one request. Returns an outcome for each, in order. */
export async function batch(
  cluster: Cluster,
  given: readonly Command[],
  limits: Limits,
): Promise<(Answer | TenureError)[]> {
  const { holder } = cluster;
  const commands = given.map((command) =>
    command.do === "acquire" ? { holder, ...command, attempt: attemptOf(command) } : command,
  );
  // An error of the whole batch names no attempt.
  const withdrawals = commands.flatMap((command, place) =>
    command.do === "acquire" && (given[place] as Acquire).attempt === undefined
      ? [new Withdrawal(cluster, { ...command, attempt: attemptOf(command) }, "nobody")]
      : [],
  );
  try {
    return await sendBatch(cluster, commands, limits, withdrawals);
  } catch (error) {
    withdrawals.forEach((withdrawal) => withdrawal.giveUp(error, limits.signal));
    throw error;
  }
}

async function sendBatch(
  cluster: Cluster,
  commands: readonly Command[],
  limits: Limits,
  withdrawals: readonly Withdrawal[] = [],
): Promise<(Answer | TenureError)[]> {
  const body = () => {
    for (const withdrawal of withdrawals) {
      withdrawal.sending(limits.timeoutMs);
    }
    return { commands: commands.map((command) => ({ [command.do]: bodyOf(command) })) };
  };
  const call: Call = {
    method: "POST",
    path: "/v1/batch",
    body,
    lane: "others",
    leaseMs: shortestLeaseMs(commands),
    onSent: (event) => {
      for (const withdrawal of withdrawals) {
        withdrawal.sent(event);
      }
    },
    repeat: "named",
    noEarlyResend: commands.some((command) => command.do === "acquire"),
  };
  const deadline = performance.now() + limits.timeoutMs;
  let reply: Reply;
  try {
    reply = await deliver(call, cluster, limits);
  } catch (error) {
    if (error instanceof GatewayLimit && commands.length > 1) {
      return inHalves(cluster, commands, limits, deadline);
    }
    throw error;
  }
  const { results } = reply.body;
  if (!Array.isArray(results) || results.length !== commands.length) {
    throw new OutcomeUnknown("invalid response to this batch");
  }
  return commands.map((command, place) =>
    settlePart(cluster, command, reply, read.asBody(results[place])),
  );
}

/** Sends a batch as two, in order. The failure of one must not hide the answers of the other. */
async function inHalves(
  cluster: Cluster,
  commands: readonly Command[],
  limits: Limits,
  deadline: number,
): Promise<(Answer | TenureError)[]> {
  const [middle, answers] = [commands.length >> 1, [] as (Answer | TenureError)[]];
  for (const half of [commands.slice(0, middle), commands.slice(middle)]) {
    const timeoutMs = Math.max(0, deadline - performance.now());
    try {
      answers.push(...(await sendBatch(cluster, half, { ...limits, timeoutMs })));
    } catch (error) {
      answers.push(...half.map((command) => failureOf(command, error)));
    }
  }
  return answers;
}

/** The error in the place of a command. One that is not of this package is thrown. */
function failureOf(command: Command, error: unknown): TenureError {
  if (error instanceof OutcomeUnknown && command.do === "acquire") {
    return error.of(attemptOf(command));
  }
  if (error instanceof TenureError) {
    return error;
  }
  throw error;
}

export function attemptOf(command: Acquire): string {
  return command.attempt ?? newAttempt();
}

function settlePart(
  cluster: Cluster,
  command: Command,
  reply: Reply,
  part: read.Body,
): Answer | TenureError {
  const [status, body] = [part["status"], read.asBody(part["body"])];
  try {
    if (typeof status !== "number") {
      throw new OutcomeUnknown("invalid response to this command");
    }
    if (!isDecided(status, body)) {
      throw body["code"] === "outcome_unknown"
        ? new OutcomeUnknown("the node proposed it, and could not confirm the commit")
        : concludeRefusal(body, reply.unsettled);
    }
    return settle(cluster, command, { ...reply, status, body });
  } catch (error) {
    return failureOf(command, error);
  }
}

/** Reads a record. */
export async function get(
  cluster: Cluster,
  name: { readonly scope: string; readonly key: string },
  isStale: boolean,
  limits: Limits,
): Promise<StoredRecord> {
  const path = `${pathOf(name)}${isStale ? "?consistency=stale" : ""}`;
  return reading(
    await deliver({ method: "GET", path, lane: "others", repeat: "read" }, cluster, limits),
    read.record,
  );
}

/** Waits until a record is COMPLETE, absent, or its lease has expired. */
export async function wait(
  cluster: Cluster,
  scope: string,
  key: string,
  limits: Limits,
): Promise<Waited> {
  const call: Call = {
    method: "POST",
    path: "/v1/wait",
    lane: "others",
    body: (waitMs) => ({ scope, key, timeout_ms: waitMs }),
    repeat: "read",
    goesOn: (answer, waits) => answer["outcome"] === "timeout" && waits,
  };
  return reading(await deliver(call, cluster, limits), read.waited);
}

/**
 * Deletes purgeable records. After an unknown outcome it is not sent again, because it has neither
 * attempt nor token.
 */
export async function purge(
  cluster: Cluster,
  limit: number | undefined,
  limits: Limits,
): Promise<Purged> {
  const body = () => ({ limit });
  const call: Call = {
    method: "POST",
    path: "/v1/purge",
    body,
    lane: "others",
    repeat: "nameless",
    ofOperator: true,
  };
  const reply = await deliver(call, cluster, limits);
  try {
    const deleted = read.whole(reply.body, "deleted");
    const more = read.flag(reply.body, "more");
    return { outcome: "purged", deleted, more, at: read.at(reply.body) };
  } catch {
    throw new OutcomeUnknown("invalid response to a purge");
  }
}

/** The outcome of a logical call after the answer to one send. */
export function settle(cluster: Cluster, command: Command, reply: Reply): Answer {
  let answer: Answer | TenureError;
  try {
    answer = meaning(command, reply.body);
    if (!(answer instanceof TenureError) && answer.at.slot !== null) {
      cluster.clock.heard(answer.at.nowMs);
    }
    const notKept = reply.body["not_kept"];
    if (notKept !== undefined) {
      const what = "the result exceeds the cluster's maximum size, so duplicates get NoResult";
      cluster.log.warn(`${command.scope}: ${what}: ${JSON.stringify(notKept)}`);
    }
    const isGone = answer instanceof LeaseLost && ["absent", "stolen"].includes(answer.reason);
    if (reply.unsettled && isGone && (command.do === "release" || command.do === "abandon")) {
      const outcome = command.do === "release" ? "released" : "abandoned";
      answer = { outcome, at: read.at(reply.body) };
    }
  } catch (error) {
    const why = error instanceof read.MalformedResponse ? `: ${error.message}` : "";
    throw new OutcomeUnknown(`invalid response to this command${why}`);
  }
  const isRefusal = answer instanceof TenureError || answer.outcome === "in_progress";
  if (reply.unsettled && isRefusal) {
    const detail = "an earlier send got no response, and this retry does not reveal its outcome";
    throw new OutcomeUnknown(`${detail}: ${String(reply.body["code"])}`, { seen: answer });
  }
  if (answer instanceof TenureError) {
    throw answer;
  }
  return answer;
}

/**
 * The answer, or the refusal by the record's rules. Throws {@link read.MalformedResponse} if it belongs to
 * another command.
 */
function meaning(command: Command, body: read.Body): Answer | TenureError {
  const isAcquire = command.do === "acquire";
  const { code, outcome } = body;
  if (code === "too_late") {
    return new TooLate("the command's notAfterMs has passed");
  }
  if (code === "lease_lost" && !isAcquire) {
    const current = read.orNull(body, "current_token", read.whole);
    return new LeaseLost(read.text(body, "reason"), current);
  }
  if (code === "fingerprint_mismatch" && isAcquire) {
    return new FingerprintMismatch(read.text(body, "stored"), read.text(body, "received"));
  }
  if (code === "in_progress" && isAcquire) {
    return {
      outcome: code,
      retryAfterMs: read.whole(body, "retry_after_ms"),
      holder: read.text(body, "holder"),
      token: read.token(body),
      fingerprintDiffers: read.flag(body, "fingerprint_differs"),
      ...(body["expired"] === true && { expired: true }),
      at: read.at(body),
    };
  }
  if (isAcquire && outcome === "replay") {
    return read.replay(body);
  }
  if (isAcquire && outcome === "acquired") {
    return acquired(command, body);
  }
  if (command.do === "complete" && (outcome === "completed" || outcome === "already_complete")) {
    const completedMs = read.whole(body, "completed_ms");
    const expiresMs = read.whole(body, "expires_ms");
    return { outcome, token: read.token(body), completedMs, expiresMs, at: read.at(body) };
  }
  if (command.do === "release" && outcome === "released") {
    return { outcome, at: read.at(body) };
  }
  if (command.do === "abandon" && outcome === "abandoned") {
    return { outcome, at: read.at(body) };
  }
  if (command.do === "extend" && outcome === "extended") {
    const leaseUntilMs = read.whole(body, "lease_until_ms");
    return { outcome, token: read.token(body), leaseUntilMs, at: read.at(body) };
  }
  throw new read.MalformedResponse("outcome");
}

function acquired(command: Acquire, body: read.Body): Acquired {
  return {
    outcome: "acquired",
    token: read.token(body),
    leaseUntilMs: read.whole(body, "lease_until_ms"),
    ttlUntilMs: read.whole(body, "ttl_until_ms"),
    resumed: read.flag(body, "resumed"),
    tookOver: read.tookOver(body),
    attempt: attemptOf(command),
    at: read.at(body),
  };
}

export function reading<T>(reply: Reply, read: (body: read.Body) => T): T {
  try {
    return read(reply.body);
  } catch (error) {
    throw new Unavailable(`invalid response to this request: ${String(error)}`);
  }
}

function pathOf({ key, scope }: { readonly scope: string; readonly key: string }): string {
  return `/v1/scopes/${segment(scope, "scope")}/keys/${segment(key, "key")}`;
}

/** A segment of a path. */
function segment(name: string, field: string): string {
  if (!name.isWellFormed()) {
    throw new InvalidArgument("it is not valid Unicode", field);
  }
  if (name === "") {
    throw new InvalidArgument("it is empty", field);
  }
  if (name === "." || name === "..") {
    // `fetch` takes it for a folder, even if it is encoded.
    throw new InvalidArgument("no URL can have it: use wait() to look at this record", field);
  }
  return encodeURIComponent(name);
}
