/**
 * A payment service that charges once for each Idempotency-Key, also if it dies after a charge.
 *
 *     tenure dev
 *     TENURE_ENDPOINTS=127.0.0.1:7601 npm run example
 *     curl -i localhost:3000/payments -H 'X-Account: ada' -H 'Idempotency-Key: 1' --json '{"cents":990}'
 *
 * The same request again gets the same response, with `Idempotent-Replayed: true`.
 */

import { once } from "node:events";
import { appendFile, readFile } from "node:fs/promises";
import type { AddressInfo } from "node:net";

import express, { type Request } from "express";
import { Client } from "tenure";
import { idempotency, leaseOf } from "tenure/express";

/** A file stands for the bank. It has a line for each charge. */
const ledger = process.env["LEDGER"] ?? "build/ledger.txt";

const client = new Client();
// A real service takes the account from its authentication: any client can write a header field.
const middleware = idempotency(client, "payments", (request: Request) => request.get("x-account"));

const app = express();
app.post("/payments", middleware, express.json(), async (request, response) => {
  const lease = leaseOf(request);
  const { cents } = (request.body ?? {}) as { cents?: unknown };
  if (lease === undefined || !Number.isSafeInteger(cents) || Number(cents) <= 0) {
    response.status(400).json({ error: "cents must be a positive integer" });
    return;
  }
  const charge = JSON.stringify({ account: request.get("x-account"), key: lease.key, cents });
  const isCharged =
    lease.mayHaveRun && (await readFile(ledger, "utf8")).split("\n").includes(charge);
  if (!isCharged) {
    await appendFile(ledger, `${charge}\n`);
  }
  response.status(201).json({ paid: cents });
});

await appendFile(ledger, "");
const stopped = Promise.race([once(process, "SIGTERM"), once(process, "SIGINT")]);
const server = app.listen(Number(process.env["PORT"] ?? 3000), "127.0.0.1");
await once(server, "listening");
console.log(`listening on port ${String((server.address() as AddressInfo).port)}`);

await stopped;
await once(server.close(), "close");
await middleware.drain();
await client.close();
