/** A request that holds its record: what becomes of the record after the handler. */

import { watchForBusy } from "../call/busy.js";
import type { Watch } from "../call/trace.js";
import { type Cause, causeOf } from "../lease/ending.js";
import type { Lease } from "../lease/hold.js";
import type { Payload } from "../value/answers.js";
import {
  AlreadyInProgress,
  FingerprintMismatch,
  type LeaseLost,
  PayloadTooLarge,
} from "../value/errors.js";
import { type Fallback, FallbackLease } from "./fallback.js";
import { isRetryable, retryCause, statusOf } from "./finality.js";
import type { Settings } from "./options.js";
import type { Code, More } from "./problem.js";
import { type Result, payloadOf } from "./result.js";
import { type Field, type Reply, mark, whyNotKept } from "./stored.js";
import type { RouteName, RouteWarnings } from "./warnings.js";
import type { RequestReceipt } from "./whole-request.js";

/**
 * How long a response may stand still when nobody waits for it. No framework tells when a handler
 * has ended without an answer, and its heartbeats would keep the record for ever.
 */
export const UNANSWERED_MS = 300_000;

/** Why a success cannot be a receipt. */
const UNSTORABLE = {
  declined: "the hook store or stores declined its response",
  "body-too-large": "its response is larger than responseLimit",
  "fields-too-large": "the headers of its response are too large to store",
  "body-broken": "its response bypassed the middleware",
  "hook-failed": "a hook failed",
  threw: "its handler threw an error",
  redirected:
    "its handler wrote and then redirected without a response that can be stored. Return a 303 to commit the writes",
};

/** What a request has from the request guard. */
interface Admission {
  readonly method: string;
  readonly path: string;
  readonly host: string | undefined;
  readonly warnings: RouteWarnings;
  readonly receipt: RequestReceipt | undefined;
  readonly fallback: Fallback | undefined;
  /** Gives the request's place among the running handlers back. */
  leave(): void;
  refuse(code: Code, more?: More): Reply;
  replay(payload: Payload | null): Promise<Reply>;
  readonly retryAfterS: number;
}

/**
 * An admitted request. Its handler may run after `begin`. One of `conclude`, `fail`, `breakOff`,
 * `lost` and `giveUp` must follow.
 */
export class Running {
  readonly lease: Lease;
  readonly #settings: Settings<never>;
  readonly #admission: Admission;
  #hasEnded = false;
  #hasAwaitedJoined = false;
  /** Whether {@link counted} ends the watch. */
  #awaitsReply = false;
  /** What the handler has reported through `failResponse`. */
  #failure: { readonly error: unknown } | undefined;
  /** Whether the handler could see a disconnect. That may be the cause of its error. */
  sawDisconnect = false;
  /** Whether a call in the handler has failed with `AlreadyInProgress`. */
  hasMetBusy = false;
  /** Whether the handler itself has redirected, which it usually does after its effect. */
  hasRedirected = false;
  /** Whether the handler has thrown what its framework renders as a final 4xx or a 401. */
  hasRejected = false;
  /** What the handler has thrown, if the framework or an error middleware has reported it. */
  thrown: unknown;
  /** Whether {@link thrown} came after a write in the request's transaction. */
  #threwAfterWrite = false;
  /** Whether the response is that of a timeout, and the handler still runs. */
  #hasTimedOut = false;
  /** The request's route, once the framework has found it. */
  route: () => RouteName | undefined = () => undefined;
  /** Set if the client is instrumented. */
  watch: Watch | undefined;

  constructor(lease: Lease, settings: Settings<never>, admission: Admission) {
    this.lease = lease;
    this.#settings = settings;
    this.#admission = admission;
  }

  /**
   * Claims the request's receipt, if it is to have one. Returns the response of a receipt that exists.
   * After that, and after an error, the lease has ended and the handler must not run.
   */
  async begin(gone: AbortSignal): Promise<Reply | undefined> {
    const { receipt } = this.#admission;
    try {
      const opened = gone.aborted ? undefined : await receipt?.open(gone);
      if (typeof opened === "object") {
        await this.#complete(opened.found);
        return await this.#admission.replay(opened.found);
      }
      gone.throwIfAborted();
    } catch (error) {
      await this.#end(isContested(error) ? "cut_off" : "not_begun");
      throw error;
    }
    return undefined;
  }

  /** Calls the handler, so that a `once` in it finds the request's transaction. */
  enter<T>(handler: () => T): T {
    const transaction = this.#admission.receipt?.transaction;
    const run = () =>
      watchForBusy(this, () => (transaction ? transaction.enter(handler) : handler()));
    const { watch } = this;
    return this.lease.enter(watch === undefined ? run : () => watch.enter(run));
  }

  transactionOn(db: unknown): unknown {
    return db === this.#settings.receipt ? this.#admission.receipt?.transaction?.take() : undefined;
  }

  /** Most bytes of a body that is stored. */
  get limit(): number {
    return this.#settings.responseLimit;
  }

  get method(): string {
    return this.#admission.method;
  }

  get hideDisconnectMs(): number {
    return this.#settings.hideDisconnectMs;
  }

  /** Whether the request's transaction holds a write. */
  get hasWrites(): boolean {
    return this.#admission.receipt?.transaction?.lifetime.hasWrites === true;
  }

  /** The error of a write that would have escaped the request's transaction. */
  get #strayWrite(): Error | undefined {
    return this.#admission.receipt?.transaction?.lifetime.refusal;
  }

  /** Whether no response of the handler may be stored, or report success. */
  get hasFailed(): boolean {
    return (this.#failure ?? this.lease.receiptError ?? this.#strayWrite) !== undefined;
  }

  /** The framework is about to render this error. */
  noteError(error: unknown): void {
    this.thrown = error;
    this.#threwAfterWrite ||= this.hasWrites;
  }

  /** An error handler has passed the request on, as after an optional login that has failed. */
  noteRecovery(): void {
    if (!this.#threwAfterWrite) {
      this.thrown = undefined;
    }
  }

  /** A timeout responds in the place of a handler that nothing stops. */
  noteTimeout(): void {
    this.#hasTimedOut = true;
    this.lease.keep();
  }

  /** Whether a response was rendered from an error that a retry need not meet. */
  #hidesError(status: number, error: unknown): boolean {
    // The handler, or a filter that hides errors from the middleware, may have rendered that failure.
    const isBusy = this.hasMetBusy && [409, 423].includes(status);
    if (this.#hasTimedOut || isBusy || isRetryable(error)) {
      return true;
    }
    const isAccepted = this.#admission.receipt && this.#settings.rollbackOnError === false;
    return error !== undefined && status < 300 && !isAccepted && (statusOf(error) ?? 500) >= 400;
  }

  /** The handler says that its response is no result, whatever it looks like. */
  reportFailure(error: unknown): void {
    this.#failure ??= { error };
  }

  /**
   * Calls `notify` if the cluster says the token holds nothing. A lease that has only expired is
   * no reason to give up: nothing stops the handler, and its response may still be recorded.
   */
  whenTaken(notify: () => void): void {
    const { lost } = this.lease;
    lost.addEventListener("abort", () => {
      const { currentToken, reason } = lost.reason as LeaseLost;
      if (["stolen", "absent", "completed"].includes(reason) && currentToken !== this.lease.token) {
        notify();
      }
    });
  }

  /** The answer after the lease was lost. The handler goes on, and its response is dropped. */
  lost(): Reply {
    const { scope, token } = this.lease;
    this.#settings.log.warn(`${scope}: the lease of a handler was lost, token ${String(token)}`);
    this.watch?.acted("lease_lost");
    this.giveUp();
    return this.#admission.refuse("lease_lost", { retryAfterS: this.#admission.retryAfterS });
  }

  /** The answer in place of a response that broke off. */
  broken(): Reply {
    return this.uncommitted(500) ?? this.#admission.refuse("response_broken");
  }

  /**
   * The answer in place of a response with this status, if the handler {@link hasFailed}, or if its
   * success is too large for its receipt. The handler's own error stays, unless there is a more exact
   * answer.
   */
  uncommitted(status: number, isLarge = false): Reply | undefined {
    if (this.#strayWrite !== undefined && status < 500) {
      this.#settings.log.warn(`${this.lease.scope}: ${this.#strayWrite.message}`);
      const detail =
        "the request was rolled back, because its handler wrote outside its transaction";
      return this.#admission.refuse("internal", { detail });
    }
    const { receiptError } = this.lease;
    if (receiptError !== undefined) {
      return status < 400 || isContested(receiptError)
        ? this.#withoutReceipt(receiptError)
        : undefined;
    }
    if (status >= 400) {
      return undefined;
    }
    if (this.#failure !== undefined) {
      return this.#admission.refuse("response_broken");
    }
    return isLarge && this.#admission.receipt ? this.#rolledBack("body-too-large") : undefined;
  }

  #withoutReceipt(error: unknown): Reply {
    if (error instanceof FingerprintMismatch) {
      return this.#admission.refuse("key_reused");
    }
    if (error instanceof AlreadyInProgress) {
      return this.#admission.refuse("in_progress", { retryAfterS: this.#admission.retryAfterS });
    }
    const what = `${this.lease.scope}: a handler responded without its receipt`;
    this.#settings.log.warn(`${what}: ${String(error)}`);
    const detail = "its transaction may not have committed: retry with the same key";
    return this.#admission.refuse("response_broken", { detail });
  }

  #rolledBack(why: keyof typeof UNSTORABLE): Reply {
    const detail = `the request was rolled back, because ${UNSTORABLE[why]}`;
    this.#settings.log.warn(`${this.lease.scope}: ${detail}`);
    return this.#admission.refuse("internal", { detail });
  }

  /**
   * Calls `end`, which ends the lease and may then return an error response in place of the
   * handler's. The request is counted only afterwards, so that its outcome is that error's code.
   */
  counted<R>(end: () => Promise<R>): Promise<R> {
    const { watch } = this;
    if (watch === undefined) {
      return end();
    }
    this.#awaitsReply = true;
    return end()
      .then((reply) => {
        watch.responded(reply);
        return reply;
      })
      .finally(() => {
        watch.end();
      });
  }

  /** The handler may still run, and its answer is not awaited any more. */
  giveUp(): void {
    void this.#end("unsure");
  }

  /** The response has stopped before its end. It is no result, and the handler may have had its effect. */
  breakOff(error = this.thrown): Promise<void> {
    return this.#end(causeOf(error) === "unsure" ? "unsure" : "cut_off");
  }

  /** The handler has thrown, and there is no response. Returns the answer to send in its place. */
  async fail(error: unknown): Promise<Reply | undefined> {
    const losesWrites = this.hasRedirected && this.hasWrites;
    const failure = this.hasRejected ? await this.#commitUnstored() : undefined;
    await this.#end(causeOf(error));
    return losesWrites ? this.#rolledBack("redirected") : failure;
  }

  /** Commits what the handler has committed. Returns the answer to send if that fails. */
  async #commitUnstored(): Promise<Reply | undefined> {
    try {
      await (this.hasFailed ? undefined : this.#admission.receipt?.commitUnstored());
      return undefined;
    } catch (failure) {
      await this.#end("cut_off");
      return this.#withoutReceipt(failure);
    }
  }

  /**
   * Records a response, or ends the lease without it. `error` is what the handler has thrown, where
   * the framework tells. Resolves when this is done, or takes longer than the client's timeout.
   * Returns the header fields that say so, or the answer to send in place of the response.
   */
  conclude(result: Result, error = this.thrown): Promise<readonly Field[] | Reply> {
    return this.counted(() => this.#conclude(result, error));
  }

  async #conclude(result: Result, error: unknown): Promise<readonly Field[] | Reply> {
    const { receipt } = this.#admission;
    this.lease.seal();
    const payload = this.hasFailed
      ? undefined
      : await payloadOf(result, this.#settings, this.#admission.host);
    const isSuccess = result.status < 400;
    const why = payload === undefined ? "declined" : whyNotKept(payload);
    const { rollbackOnError = this.hasWrites } = this.#settings;
    if (payload && receipt && isSuccess && error !== undefined && rollbackOnError) {
      await this.#end(causeOf(error));
      return this.#rolledBack("threw");
    }
    if (payload && this.#hidesError(result.status, error)) {
      await this.breakOff(error);
      return isSuccess && this.hasWrites ? this.#rolledBack("threw") : [];
    }
    if (receipt && isSuccess && why !== undefined && (payload || !retryCause(result))) {
      await this.#end("failed");
      return this.#rolledBack(why);
    }
    if (payload === undefined) {
      if ([307, 308].includes(result.status) && this.hasWrites) {
        await this.#end("failed");
        return this.#rolledBack("redirected");
      }
      const failure = result.status === 401 ? await this.#commitUnstored() : undefined;
      const cause = causeOf(error);
      await this.#end(cause === "failed" ? (retryCause(result) ?? cause) : cause);
      return failure ?? [];
    }
    let outcome;
    try {
      outcome = await (isSuccess
        ? receipt?.commit(payload)
        : result.status < 500
          ? receipt?.commitRejection(payload)
          : receipt?.commitAlone(payload));
    } catch (failure) {
      await this.#end("cut_off");
      return this.#withoutReceipt(failure);
    }
    if (isSuccess && receipt?.transaction?.isUsed === false && this.#settings.warnUnusedReceipt) {
      const { method, path, warnings } = this.#admission;
      warnings.warnUnused(method, this.route() ?? { id: "", path });
    }
    if (typeof outcome !== "object") {
      return this.#complete(payload);
    }
    this.watch?.acted("replayed");
    await this.#complete(outcome.found);
    return this.#admission.replay(outcome.found);
  }

  async #complete(payload: Payload | null): Promise<readonly Field[]> {
    const { lease, watch } = this;
    watch?.acted("ran");
    const record = () =>
      this.#settings.returnEarly === true
        ? lease.completeEarly(payload, (copy) => this.#record(copy))
        : this.#record(payload);
    try {
      await this.#afterTransaction(
        async () => lease instanceof FallbackLease || (watch?.enter(record) ?? record()),
      );
      return [];
    } catch (failure) {
      const what = `${lease.scope}: a request ran, but its response is not recorded yet`;
      this.#settings.log.warn(`${what}: ${String(failure)}`);
      return [["idempotency-recorded", "false"]];
    } finally {
      void this.#end("unsure");
    }
  }

  #record(payload: Payload | null): Promise<unknown> {
    const { lease } = this;
    return lease.complete(payload, { join: false }).catch((refusal: unknown) => {
      if (!(refusal instanceof PayloadTooLarge)) {
        throw refusal;
      }
      this.#settings.log.warn(`${lease.scope}: a response is not kept: ${refusal.message}`);
      const status = Number(payload?.attributes["status"]);
      return lease.complete(mark(status, "body-too-large"), { join: false });
    });
  }

  /** Frees the connection, and then waits for `end` and for the leases that joined the transaction. */
  async #afterTransaction(end: () => Promise<unknown>): Promise<void> {
    const { fallback, receipt } = this.#admission;
    await receipt?.close();
    const ended = Promise.all([end(), this.#joinedEndings()]);
    await (fallback?.attend(ended) ?? ended);
  }

  /** Only the first caller waits, so that an outage delays a response only once. */
  #joinedEndings(): Promise<void> | undefined {
    const ended = this.#hasAwaitedJoined ? undefined : this.#admission.receipt?.transaction?.ended;
    this.#hasAwaitedJoined = true;
    return ended;
  }

  async #end(cause: Cause): Promise<void> {
    if (this.#hasEnded) {
      return;
    }
    this.#hasEnded = true;
    this.watch?.acted("failed");
    if (!this.#awaitsReply) {
      this.watch?.end();
    }
    if (causeOf(this.#failure?.error) === "unsure") {
      cause = "unsure";
    } else if (
      cause !== "unsure" &&
      (this.#failure !== undefined || this.sawDisconnect || this.hasRedirected)
    ) {
      cause = "cut_off";
    }
    const { lease } = this;
    await this.#afterTransaction(() => lease.endAfter(cause));
    if (lease instanceof FallbackLease) {
      lease.leave();
    }
    // Responses that wait for the end of an outage must not take the places of the fallbacks.
    // Those that were sent early have a limit of their own.
    const leavesNow = this.#admission.fallback !== undefined || lease.hasReturnedEarly;
    void (leavesNow ? Promise.resolve() : lease.settled()).then(() => {
      this.#admission.leave();
    });
  }
}

function isContested(error: unknown): boolean {
  return error instanceof FingerprintMismatch || error instanceof AlreadyInProgress;
}
