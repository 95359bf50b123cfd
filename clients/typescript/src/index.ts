/**
 * The TypeScript client of Tenure. It runs an action only once, no matter how many callers ask for it.
 *
 * At any time one holder at most runs the action, and all callers get one result. A holder may die
 * after its action has had its effect, and before the result is recorded. Then the next holder runs
 * the action again. The README has three ways to close this window.
 *
 * Before a caller runs an action, it *acquires* a record that is named by a scope and a key. Exactly
 * one caller gets the record, runs the action under a lease, and *completes* the record with the
 * result. Every duplicate gets this result. `Client.once` does all of this. There are methods for the
 * single commands, too.
 *
 * Invariants, as those of the Python client:
 *
 * - **P1** Each logical call has one attempt. All its sends carry the same attempt or token.
 * - **P2** After a send whose outcome is unknown, a call stays unknown until `acquired`, `replay`,
 *   `completed`, `already_complete`, `extended` or `released` settles it. If a release is sent again,
 *   `absent` and `stolen` count as released. An answer that does not read as an outcome is none.
 * - **P3** One deadline covers all sends, greetings and pauses of a call.
 * - **P4** A send counts as *not sent* only if its connection was never opened.
 * - **P5** A client belongs to one cluster: the configured one, or else the first that it reaches. If
 *   this cluster is restored from a backup, the client follows, and never goes back.
 * - **P6** `Lease.lost` is aborted before another caller can hold the record: at the lease's deadline,
 *   and before a complete or a release is sent. The deadline is counted from before the send of the
 *   last heartbeat that was answered, on a clock that includes sleep, and a tenth of the lease is left
 *   as a margin.
 * - **P7** No heartbeat is sent after a lease was closed, completed or released.
 * - **P8** A record whose action ran, or may have run ({@link Unsure}), is never released.
 * - **P10** A credential is sent over TLS only, and is in no error or log.
 *
 * Caveats:
 *
 * - `fetch` does not tell which connection a request takes. So P5 rests on asking each node for its
 *   cluster now and then: see `http.ts`.
 * - Heartbeats and `lost` need the event loop. While it is blocked, only a look at `lease.lost` or
 *   `lease.check()` tells of a loss.
 * - The client stores nothing on disk. A caller that wants its lease back after a crash has to store
 *   the attempt before it acquires.
 * - If the answer to an acquire was lost, the next one says `resumed`, and no longer `tookOver`. So
 *   check `lease.mayHaveRun`, which covers both.
 * - If a call is aborted while it acquires, the record may stay held for one lease.
 *
 * How it is built: `call.ts` sends until an answer settles a call, and `operations.ts` says which do.
 * `http.ts` alone calls `fetch`, and `platform.ts` alone uses the modules of Node.js.
 *
 * @module
 */

export type {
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
} from "./answers.js";
export { Payload } from "./answers.js";
export { type AcquireOptions, Client, type OnceOptions, type Outcome } from "./client.js";
export type { CallOptions, Event, Log } from "./cluster.js";
export { type Codec, fingerprint, json } from "./codec.js";
export {
  type Acquire,
  type Command,
  type Complete,
  type Extend,
  type Release,
  newAttempt,
} from "./commands.js";
export * from "./errors.js";
export type { Fetch } from "./http.js";
export { type EndOptions, Lease } from "./lease.js";
export type { ClientOptions } from "./settings.js";
