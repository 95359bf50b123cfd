/**
 * A test for your own application with whole-request receipts. It finds a write, a task or a mail
 * that escapes the request's transaction. In the test settings only, add `store` to the middleware's
 * options. Then send each keyed write of a logged-in user through `sendThreeTimes`, one at a time.
 */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";

/** The statuses below 500 that the middleware does not store by default. */
const RETRIED = [307, 308, 401, 407, 408, 419, 421, 425, 429, 499];

let isDeclining = false;

/** With receipts, declining a success rolls its request back. */
export function store({ status, headers }: { status: number; headers: Headers }): boolean {
  const isRetried = RETRIED.includes(status) || (status >= 400 && headers.has("retry-after"));
  return !isDeclining && !isRetried && status < 500;
}

/**
 * Sends a request with one key: first to be rolled back, then to run, and then to be replayed.
 * `effects` returns a copy of all that a handler may change, such as rows, queued tasks and sent
 * mails. Leave out sequences, caches and deliberate writes outside of the transaction.
 * If a handler starts work that it does not await, `effects` must wait for that work. `send` must
 * open any upload anew, because a stream can be read only once.
 */
export async function sendThreeTimes(
  send: (key: string) => Promise<Response>,
  effects: () => Promise<unknown>,
): Promise<Response> {
  const key = randomUUID();
  const before = await effects();
  isDeclining = true;
  await send(key).finally(() => (isDeclining = false));
  assert.deepEqual(await effects(), before, "an effect has survived its request's rollback");

  const response = await send(key);
  if (store(response)) {
    const after = await effects();
    const replay = await send(key);
    assert.equal(replay.headers.get("idempotent-replayed"), "true", "the request is not protected");
    assert.deepEqual(await effects(), after, "a replay has had an effect");
  }
  return response;
}
