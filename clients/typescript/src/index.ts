/**
 * The TypeScript client of Tenure. It runs an action only once, no matter how many callers ask for it.
 *
 * Only one worker holds the lease at a time, and only one result is stored. An action can still run
 * twice, even concurrently, if its worker dies or is paused for longer than its lease. The README
 * shows how to protect side effects.
 *
 * Before a caller runs an action, it *acquires* a record that is named by a scope and a key. Exactly
 * one caller gets the record, runs the action under a lease, and *completes* the record with the
 * result. Every duplicate gets this result. `Client.once` does all of this. There are methods for the
 * single commands, too.
 *
 * Invariants, as those of the Python client:
 *
 * - Each logical call has one attempt. All its sends carry the same attempt or token.
 * - After a send whose outcome is unknown, a call stays unknown until `acquired`, `replay`,
 *   `completed`, `already_complete`, `extended`, `released` or `abandoned` settles it. If one of the
 *   last two is sent again, `absent` and `stolen` count as done. An answer that does not read as an
 *   outcome is none. All of this holds for each command of a shared batch.
 * - One deadline covers all sends, handshakes and pauses of a call. It stands still while the
 *   call waits for a connection behind others that are being answered.
 * - A send counts as *not sent* only if its connection was never opened.
 * - A client belongs to one cluster: the configured one, or else the first that it reaches. If
 *   this cluster is restored from a backup, the client follows, and never goes back.
 * - `Lease.lost` is aborted before another caller can hold the record: at the lease's deadline,
 *   and before a complete or a release is sent. The deadline is counted from before the send of the
 *   last heartbeat that was answered, on a clock that includes sleep, and a tenth of the lease is left
 *   as a margin.
 * - No heartbeat is sent after a lease was closed, completed or released.
 * - The client never releases a record whose `once` action returned or threw {@link Unsure}.
 *   `lease/ending.ts` alone decides how a lease ends without a result.
 * - A credential is sent over TLS only, and is in no error or log.
 *
 * Caveats:
 *
 * - `fetch` does not tell which connection a request takes. So the choice of cluster rests on asking each node for its
 *   cluster now and then: see `call/http.ts`.
 * - `lost` needs the event loop. While it is blocked, only a look at `lease.lost` or
 *   `lease.check()` tells of a loss.
 * - The client stores nothing on disk. A caller that wants its lease back after a crash has to store
 *   the attempt before it acquires.
 * - If the answer to an acquire was lost, the next one says `resumed`, and no longer `tookOver`. So
 *   check `lease.mayHaveRun`, which covers both.
 * - An acquire with an unknown outcome is not withdrawn if its caller can know its attempt. Its
 *   record may then stay held for one lease.
 *
 * How it is built: `call/client.ts` sends until an answer settles a call, and `call/operations.ts`
 * says which do. `call/lanes.ts` gathers the sends in batches.
 *
 * @module
 */

export type {
  Abandoned,
  Acquired,
  AcquireOutcome,
  Answer,
  At,
  Completed,
  Extended,
  InProgress,
  Purged,
  RecordAbsent,
  RecordComplete,
  RecordInProgress,
  Released,
  Replay,
  StoredRecord,
  TookOver,
  Waited,
} from "./value/answers.js";
export { Payload } from "./value/answers.js";
export { Client } from "./client/client.js";
export type { CallOptions, Event } from "./call/cluster.js";
export { type Codec, json, jsonOf, jsonWith } from "./value/codec.js";
export {
  type Abandon,
  type Acquire,
  type Command,
  type Complete,
  type Extend,
  type Key,
  type Release,
  newAttempt,
} from "./value/commands.js";
export type { ConsumeOptions, Consumed } from "./consume/call.js";
export type { Cause, Ending } from "./lease/ending.js";
export * from "./value/errors.js";
export { fingerprint, portableFingerprint } from "./value/fingerprint.js";
export { idempotencyKey } from "./value/provider-key.js";
export { responsePayload, responseStatus } from "./idempotency/payload.js";
export type { JsonForm } from "./value/json-form.js";
export { type EndOptions, Lease } from "./lease/hold.js";
export type { HeldLock, Holder, Lock, LockOptions } from "./lock/waiter.js";
export type { Log } from "./call/log.js";
export type { ItemOutcome, ManyOptions, ManyOutcome } from "./many/run.js";
export type { ReadBackFailure } from "./value/read-back.js";
export type { ReceiptAdapter } from "./receipts/adapter.js";
export type { PgClient, PgPool } from "./receipts/postgres.js";
export type { TransactionOptions } from "./receipts/transaction.js";
export type { AcquireOptions, LeaseOptions, OnceOptions, Outcome } from "./once/run.js";
export type { ClientOptions } from "./client/settings.js";
export type { Shape } from "./value/shape.js";
export type { Fetch } from "./call/transport.js";
