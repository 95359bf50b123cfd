/** The protocol of `docs/internals/receipts.md`: one try to commit a payload with its effect. */

import type { Payload } from "../value/answers.js";
import { WAIT_MAX_MS } from "../value/defaults.js";
import {
  AlreadyComplete,
  AlreadyInProgress,
  FingerprintMismatch,
  InvalidArgument,
  NoResult,
  ReceiptError,
} from "../value/errors.js";
import { randomUuid } from "../value/uuid.js";
import { type Isolation, checkIsolation } from "./adapter.js";
import type { Database } from "./database.js";
import { type Claim, type Columns, type Row, fromHex, toHex } from "./dialects.js";
import { Lifetime } from "./lifetime.js";
import type { StepState } from "./steps.js";

const CLAIM_WAIT_MS = 5000;
const CLAIM_TRIES = 3;
const RETRY_AFTER_MS = 1000;
const DUPLICATES = [AlreadyComplete, AlreadyInProgress, FingerprintMismatch];

export interface ReceiptTerms {
  readonly scope: string;
  readonly key: string;
  readonly step: string;
  readonly fingerprint?: string | undefined;
  /** Whether another fingerprint stands for the same request. */
  readonly accepts?: (stored: string) => Promise<boolean>;
  readonly waitMs?: number | undefined;
  readonly isolation?: Isolation | undefined;
  /** The transaction in which the receipt is a savepoint. */
  readonly outer?: Lifetime | undefined;
}

/** A body that returns "no receipt" commits its writes, and may run again. */
export type Conclusion = Payload | null | "no receipt";

type Body<Tx> = (tx: Tx, lifetime: Lifetime<Tx>) => Promise<Conclusion>;

export class Receipt<Tx> {
  /** What became of the receipt. Undefined as long as nothing has. */
  state: StepState | undefined;
  readonly #database: Database<Tx>;
  readonly #claim: Claim;
  readonly #terms: ReceiptTerms;

  constructor(database: Database<Tx>, terms: ReceiptTerms) {
    const { fingerprint, isolation, key, scope, step, waitMs = CLAIM_WAIT_MS } = terms;
    if (!(Number.isFinite(waitMs) && waitMs >= 0 && waitMs <= WAIT_MAX_MS)) {
      throw new InvalidArgument(`must be 0 to ${String(WAIT_MAX_MS)}`, "waitMs");
    }
    checkIsolation(isolation, database.adapter);
    this.#database = database;
    this.#terms = terms;
    this.#claim = {
      scope,
      key,
      step,
      fingerprint: fingerprint?.toLowerCase() ?? null,
      attempt: randomUuid().replaceAll("-", ""),
      // 0 would turn the timeout off.
      waitMs: Math.max(1, Math.ceil(waitMs)),
    };
  }

  /** Commits the payload of `body`. If a receipt exists, `body` does not run, and that is returned. */
  async write(body: Body<Tx>): Promise<"written" | { readonly found: Payload | null }> {
    try {
      return await this.#write(body);
    } catch (error) {
      // A caller skips a duplicate and goes on, but its earlier writes are gone.
      const death = this.#terms.outer?.death;
      throw death && DUPLICATES.some((kind) => error instanceof kind) ? this.#block(death) : error;
    }
  }

  async #write(body: Body<Tx>): Promise<"written" | { readonly found: Payload | null }> {
    for (let tries = 0; tries < CLAIM_TRIES; tries += 1) {
      const outcome = await this.#try(body);
      if (outcome === "locked") {
        break;
      }
      if (outcome !== "again") {
        return outcome === "written" ? outcome : { found: await this.#replay(outcome) };
      }
    }
    const locked = new AlreadyInProgress(RETRY_AFTER_MS, "", null);
    locked.message = "the receipt is locked by another transaction, which is still open";
    throw this.#block(locked);
  }

  /** "again": the receipt is newer than the snapshot, or was swept since the insert. */
  async #try(body: Body<Tx>): Promise<"written" | "again" | "locked" | Row> {
    const database = this.#database;
    const { isolation } = this.#terms;
    let phase = "claim" as "claim" | "body" | "commit";
    let lifetime: Lifetime<Tx> | undefined;
    try {
      const outcome = await database.transaction(async (query, tx) => {
        const claimed = await database.statements.claim(query, database.table, this.#claim);
        if (claimed === undefined || !("store" in claimed)) {
          return claimed ?? "again";
        }
        phase = "body";
        const own = (lifetime = new Lifetime(database, tx, isolation));
        const payload = await own.cover((handle) => body(handle, own));
        const ending =
          payload === "no receipt" ? claimed.discard() : claimed.store(columnsOf(payload));
        if (!(await ending)) {
          const why = "the transaction has ended in its body, or the receipt was changed";
          throw this.#block(new ReceiptError(`the result cannot be stored: ${why}`));
        }
        phase = "commit";
        return "written";
      }, isolation);
      if (outcome === "written") {
        this.state = "committed";
      }
      return outcome;
    } catch (error) {
      if (phase === "body") {
        throw error;
      }
      const failure = database.classify(error);
      if (phase === "commit") {
        throw failure === "conflict" || failure === "constraint" ? error : this.#block(error);
      }
      if (failure !== "conflict" && failure !== "locked") {
        throw database.explain(error);
      }
      return failure === "locked" ? failure : "again";
    } finally {
      lifetime?.close();
    }
  }

  async #replay(row: Row): Promise<Payload | null> {
    const { fingerprint, result } = row;
    const own = this.#claim.fingerprint;
    const differs = fingerprint !== null && own !== null && fingerprint !== own;
    if (differs && (await this.#terms.accepts?.(fingerprint)) !== true) {
      throw this.#block(new FingerprintMismatch(fingerprint, own));
    }
    if (result === null) {
      const why = "the receipt is unfinished: an earlier body has committed by itself";
      throw this.#block(new ReceiptError(`${why}. Check its effect, and repair or delete the row`));
    }
    this.state = "committed";
    return payloadIn(row);
  }

  #block(error: unknown): Error {
    return (this.state = error instanceof Error ? error : new ReceiptError(String(error)));
  }
}

/** The result of a finished receipt. */
export function payloadIn({ attributes, result, type }: Row): Payload | null {
  return type === null
    ? null
    : { body: fromHex(result ?? ""), type: type || null, attributes: readAttributes(attributes) };
}

function columnsOf(payload: Payload | null): Columns {
  if (payload === null) {
    return { result: "", type: null, attributes: null };
  }
  const { attributes = {}, type } = payload as Partial<Payload>;
  const { buffer, byteLength, byteOffset } = payload.body;
  return {
    result: toHex(new Uint8Array(buffer, byteOffset, byteLength)),
    type: type ?? "",
    attributes: Object.keys(attributes).length > 0 ? JSON.stringify(attributes) : null,
  };
}

function readAttributes(text: string | null): Payload["attributes"] {
  try {
    return { ...(JSON.parse(text ?? "{}") as Payload["attributes"]) };
  } catch (error) {
    throw new NoResult("the attributes of its receipt are not valid JSON", null, error);
  }
}
