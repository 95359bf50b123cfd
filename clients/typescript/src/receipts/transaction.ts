/** One call of `lease.transaction`: a receipt with a codec, whose state its lease remembers. */

import { checkSize } from "../call/operations.js";
import type { Payload } from "../value/answers.js";
import { type Codec, decode } from "../value/codec.js";
import { InvalidArgument, ReceiptError } from "../value/errors.js";
import { encodeLossless } from "../value/read-back.js";
import type { Isolation } from "./adapter.js";
import { Database, type Db } from "./database.js";
import { Receipt } from "./protocol.js";
import { type Join, Joinable } from "./request.js";
import type { Steps } from "./steps.js";

/** The options of `lease.transaction`. */
export interface TransactionOptions {
  /**
   * The name of this transaction's receipt (the row that records its commit). A retry finds the
   * receipt by this name, so it must be the same in every attempt. If one lease runs several
   * transactions, each needs a different name.
   */
  readonly step?: string | undefined;
  /**
   * How long to wait for another holder's open transaction on the same receipt before throwing
   * `AlreadyInProgress`: 5 s by default. It does not limit the statements of your callback. MariaDB
   * rounds the wait up to whole seconds, and MySQL uses the connection's lock timeout instead.
   */
  readonly waitMs?: number | undefined;
  /**
   * The codec that serializes the result into the receipt. The default is the codec of the call
   * that acquired the lease, or `json` if there is no lease.
   */
  readonly codec?: Codec | undefined;
  /**
   * The isolation level of the transaction. The default is the connection's level. Neither your
   * callback nor a savepoint of a request's transaction can change the level.
   */
  readonly isolation?: Isolation | undefined;
}

/** What a receipt takes from its lease. */
interface Owner {
  readonly scope: string;
  readonly key: string;
  readonly fingerprint: string | undefined;
  readonly codec: Codec;
  readonly lease?: { join(join: Join): void };
}

export async function transact<T, Tx>(
  owner: Owner,
  steps: Steps,
  db: Db<Tx>,
  body: (tx: Tx) => T | Promise<T>,
  options: TransactionOptions,
): Promise<T> {
  const { codec = owner.codec, step = "" } = options;
  const { before, database, outer, receipt } = steps.unlessRefused(() =>
    begin(owner, steps, db, step, options),
  );
  const thrown = new Set<unknown>();
  let value: unknown;
  const run = async (tx: Tx) => {
    try {
      value = await body(tx);
    } catch (error) {
      thrown.add(error);
      throw error;
    }
    return payloadOf(codec, value);
  };
  try {
    const outcome = await (outer === undefined
      ? Joinable.during("receipt", (enter) =>
          receipt.write((tx, lifetime) => {
            lifetime.handOut();
            return enter(lifetime, tx, () => run(tx));
          }),
        )
      : receipt.write(run));
    if (outer !== undefined && outer.owner !== owner.lease) {
      // The handler may yet roll back a savepoint of its own around this receipt.
      const exists = () => outer.lifetime.database.finished({ ...owner, step }).then(Boolean);
      owner.lease?.join(outer.join({ verify: exists }));
    }
    return (outcome === "written" ? value : decode(codec, outcome.found)) as T;
  } catch (error) {
    if (receipt.state === undefined && !thrown.has(error) && !isRejection(database, error)) {
      steps.fail(step, error);
    }
    throw error;
  } finally {
    steps.end(step, receipt.state ?? before);
  }
}

/** Checks the arguments, and marks the step as running. */
function begin<Tx>(
  owner: Owner,
  steps: Steps,
  db: Db<Tx>,
  step: string,
  { isolation, waitMs }: TransactionOptions,
) {
  if (typeof step !== "string" || !/^[^\p{Cc}\p{Cs}]{0,64}$/u.test(step)) {
    throw new InvalidArgument("must have up to 64 characters, and no control character", "step");
  }
  const given = Joinable.of(db);
  const outer = given?.kind === "request" ? given : undefined;
  const database = (outer?.savepoints() as Database<Tx> | undefined) ?? new Database(db);
  const terms = { ...owner, isolation, step, waitMs, outer: outer?.lifetime };
  const receipt = new Receipt(database, terms);
  return { database, outer, receipt, before: steps.begin(step) };
}

/** Whether the database has rejected the body's writes at the commit. That is the body's own error. */
function isRejection<Tx>(database: Database<Tx>, error: unknown): boolean {
  const failure = error instanceof ReceiptError ? undefined : database.classify(error);
  return failure === "conflict" || failure === "constraint";
}

/** Nothing has committed yet, so a result that would be lost can still be refused. */
function payloadOf(codec: Codec, value: unknown): Payload | null {
  try {
    const payload = encodeLossless(codec, value);
    checkSize({ payload });
    if (payload !== null && !ArrayBuffer.isView(payload.body)) {
      throw new TypeError("the body of a payload must be bytes");
    }
    return payload;
  } catch (cause) {
    const message = `rolled back, because the result cannot be stored: ${String(cause)}`;
    throw new ReceiptError(message, { cause });
  }
}
