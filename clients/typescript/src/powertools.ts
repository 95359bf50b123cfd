/**
 * A persistence layer for the idempotency utility of Powertools for AWS Lambda (TypeScript). It
 * stores the records in a Tenure cluster.
 *
 *     const persistenceStore = new TenurePersistenceLayer(new Client("10.0.0.1:7601,10.0.0.2:7601"));
 *     export const handler = makeIdempotent(pay, { persistenceStore });
 *
 * Each idempotency record becomes a Tenure record. INPROGRESS is an acquire, whose lease is the time
 * that the invocation has left. COMPLETED is a complete with the response as its payload. An error is
 * a release. The hash of payload validation is the fingerprint. If an invocation has lost its lease,
 * its token is refused, so it cannot overwrite the result of the next one. A database cannot prevent
 * this.
 */

import type { JSONValue } from "@aws-lambda-powertools/commons/types";
import {
  IdempotencyItemAlreadyExistsError,
  IdempotencyItemNotFoundError,
  IdempotencyRecordStatus,
  IdempotencyValidationError,
} from "@aws-lambda-powertools/idempotency";
import {
  BasePersistenceLayer,
  IdempotencyRecord,
} from "@aws-lambda-powertools/idempotency/persistence";

import type { RecordComplete, Replay } from "./answers.js";
import type { Client } from "./client.js";
import { json, sha256 } from "./codec.js";
import { LEASE_MAX_MS, LEASE_MIN_MS } from "./defaults.js";
import { FingerprintMismatch, LeaseLost, TenureError } from "./errors.js";

/** Longest key of a record. */
const KEY_CHARACTERS = 255;

/** A token, and the record as it began. A handler may change its event, and so the later hashes. */
interface Begun {
  readonly record: IdempotencyRecord;
  readonly token: number;
}

export interface TenurePersistenceOptions {
  /** The scope of the records: "powertools". */
  readonly scope?: string;
  /**
   * Protects an invocation whose remaining time is unknown, because no Lambda context was registered.
   * By default, its lease is as long as its record is kept, as in the utility's other stores. Then
   * no other invocation can take over if it dies.
   */
  readonly leaseMs?: number;
}

/**
 * Stores idempotency records in a Tenure cluster. Make the client outside of the handler, with a
 * `timeoutMs` shorter than the function's.
 */
export class TenurePersistenceLayer extends BasePersistenceLayer {
  readonly #client: Client;
  readonly #scope: string;
  readonly #leaseMs: number | undefined;
  /**
   * The tokens of the invocations, by their data. The utility hands over the same object at the end.
   * A key would not do: if an invocation has lost its lease, the next one has the same key. Undefined
   * if two at a time have the same data. Then neither can be completed.
   */
  readonly #tokens = new ByData<Begun | undefined>();
  /** The tokens of records that were found in progress. */
  readonly #found = new ByData<Begun>();
  /** The data of the call that is about to use one of the methods below. */
  #data: unknown;

  constructor(client: Client, options: TenurePersistenceOptions = {}) {
    super();
    this.#client = client;
    this.#scope = options.scope ?? "powertools";
    this.#leaseMs = options.leaseMs;
  }

  override async saveInProgress(data: JSONValue, remainingTimeInMillis?: number): Promise<void> {
    this.#data = data;
    return super.saveInProgress(data, remainingTimeInMillis);
  }

  override async saveSuccess(data: JSONValue, result: JSONValue): Promise<void> {
    this.#data = data;
    return super.saveSuccess(data, result);
  }

  override async deleteRecord(data: JSONValue): Promise<void> {
    this.#data = data;
    return super.deleteRecord(data);
  }

  protected override async _putRecord(record: IdempotencyRecord): Promise<void> {
    const data = this.#data;
    const now = Date.now();
    const ttlMs = this.#ttlMs();
    const until = record.inProgressExpiryTimestamp;
    const leaseMs = until === undefined ? (this.#leaseMs ?? ttlMs) : until - now;
    const { payloadHash } = record;
    const fingerprint = payloadHash ? await sha256(payloadHash) : undefined;
    const options = {
      leaseMs: Math.round(Math.min(Math.max(leaseMs, LEASE_MIN_MS), LEASE_MAX_MS)),
      ttlMs,
      fingerprint,
    };
    const key = await recordKey(record.idempotencyKey);
    const answer = await this.#client.acquire(this.#scope, key, options).catch((error: unknown) => {
      throw error instanceof FingerprintMismatch ? otherPayload(error) : error;
    });
    if (answer.outcome === "acquired") {
      const tokens = this.#tokens.of(data);
      tokens.set(data, tokens.has(data) ? undefined : { record, token: answer.token });
      return;
    }
    let found: IdempotencyRecord;
    if (answer.outcome === "in_progress") {
      if (answer.fingerprintDiffers) {
        throw otherPayload();
      }
      // A durable function's replay goes on in spite of this error. It then uses the token of the
      // holder that it found. If that holder is gone by then, the token is refused.
      this.#found.of(data).set(data, { record, token: answer.token });
      const { expiryTimestamp, idempotencyKey } = record;
      found = new IdempotencyRecord({
        idempotencyKey,
        status: IdempotencyRecordStatus.INPROGRESS,
        inProgressExpiryTimestamp: now + answer.retryAfterMs,
        ...(expiryTimestamp === undefined ? {} : { expiryTimestamp }),
        ...(payloadHash === undefined ? {} : { payloadHash }),
      });
    } else {
      found = completed(record, answer, now);
    }
    const message = `there is a record for the idempotency key ${record.idempotencyKey}`;
    throw new IdempotencyItemAlreadyExistsError(message, found);
  }

  protected override async _getRecord(idempotencyKey: string): Promise<IdempotencyRecord> {
    const now = Date.now();
    const record = await this.#client.get(this.#scope, await recordKey(idempotencyKey));
    if (record.state === "absent") {
      throw new IdempotencyItemNotFoundError();
    }
    if (record.state === "complete") {
      return completed({ idempotencyKey }, record, now);
    }
    return new IdempotencyRecord({
      idempotencyKey,
      status: IdempotencyRecordStatus.INPROGRESS,
      expiryTimestamp: Math.ceil((now + record.ttlUntilMs - record.at.nowMs) / 1000),
      inProgressExpiryTimestamp: now + record.leaseLeftMs,
    });
  }

  protected override async _updateRecord(record: IdempotencyRecord): Promise<void> {
    const begun = this.#take(this.#data);
    if (begun === undefined) {
      throw new TenureError("this layer did not begin the invocation that it is to complete");
    }
    const { idempotencyKey, payloadHash } = begun.record;
    // The utility puts this record into its local cache.
    Object.assign(record, { idempotencyKey, payloadHash });
    const payload = json.encode(record.responseData);
    const key = await recordKey(idempotencyKey);
    await this.#client.complete(this.#scope, key, begun.token, payload, { ttlMs: this.#ttlMs() });
  }

  protected override async _deleteRecord(): Promise<void> {
    const begun = this.#take(this.#data);
    if (begun === undefined) {
      return;
    }
    const key = await recordKey(begun.record.idempotencyKey);
    await this.#client.release(this.#scope, key, begun.token).catch((error: unknown) => {
      // The invocation ran into its timeout, and the next one has taken over the record.
      if (!(error instanceof LeaseLost)) {
        throw error;
      }
    });
  }

  #ttlMs(): number {
    return Math.max(1, Math.round(this.expiresAfterSeconds * 1000));
  }

  #take(data: unknown): Begun | undefined {
    const [own, found] = [this.#tokens.of(data), this.#found.of(data)];
    const begun = own.has(data) ? own.get(data) : found.get(data);
    own.delete(data);
    found.delete(data);
    return begun;
  }
}

/** Values by the data of an invocation, which is an object or a mere text or number. */
class ByData<T> {
  readonly #objects = new WeakMap<object, T>();
  readonly #others = new Map<unknown, T>();

  of(data: unknown): Pick<Map<unknown, T>, "get" | "has" | "set" | "delete"> {
    const isObject = typeof data === "object" && data !== null;
    return isObject ? (this.#objects as unknown as Map<unknown, T>) : this.#others;
  }
}

/** The key of a record: the idempotency key, or its hash if it is too long. */
async function recordKey(idempotencyKey: string): Promise<string> {
  return idempotencyKey.length <= KEY_CHARACTERS
    ? idempotencyKey
    : `sha256#${await sha256(idempotencyKey)}`;
}

/** A completed record. Its expiry is in this machine's time: what is left of the ttl, from now. */
function completed(
  asked: Pick<IdempotencyRecord, "idempotencyKey" | "payloadHash">,
  found: Replay | RecordComplete,
  now: number,
): IdempotencyRecord {
  const { idempotencyKey, payloadHash } = asked;
  return new IdempotencyRecord({
    idempotencyKey,
    status: IdempotencyRecordStatus.COMPLETED,
    expiryTimestamp: Math.ceil((now + found.expiresMs - found.at.nowMs) / 1000),
    responseData: json.decode(found.payload) as JSONValue,
    ...(payloadHash === undefined ? {} : { payloadHash }),
  });
}

function otherPayload(cause?: Error): IdempotencyValidationError {
  const message = "Payload does not match stored record for this event key";
  return Object.assign(new IdempotencyValidationError(message), { cause });
}
