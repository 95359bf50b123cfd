/**
 * The complete setup for an existing Express application. Start with `PLAIN`:
 *
 *     await serve(new Client(), new pg.Pool(), PLAIN, 3000);
 *
 * Once that works, create the table of receipts, check your handlers with three-sends.ts, and pass
 * `withReceipts(pool)` instead. The handlers are the same in both steps.
 */

import { once } from "node:events";
import type { AddressInfo } from "node:net";

import express, { type ErrorRequestHandler, type Request, type Router } from "express";
import type pg from "pg";
import type { Client } from "tenure";
import { type IdempotencyOptions, idempotency, reportErrors } from "tenure/express";
import { withTransaction } from "tenure/receipts";

/** Step 1: a retry gets the stored response. A crash just after a commit can still repeat a write. */
export const PLAIN: IdempotencyOptions = {
  optional: true, // today's clients send no key
  allowAnonymous: true, // public routes need no user
  exclude: ["/auth/*", "/graphql"], // routes that issue credentials, and see graphql.ts
};

/** Step 2: writes commit with the response. A keyed request holds a connection while its handler runs. */
export function withReceipts(pool: pg.Pool): IdempotencyOptions {
  return { ...PLAIN, receipt: pool };
}

/** The verified user, by IDs that never change. The tenant is part of it, because a header selects it. */
export async function findPrincipal(
  pool: pg.Pool,
  header: (name: string) => string | null | undefined,
): Promise<string | undefined> {
  const { rows } = await pool.query<{ principal: string }>(
    "SELECT tenant_id || ':' || user_id AS principal FROM sessions WHERE token = $1 AND tenant_id = $2",
    [header("authorization")?.replace("Bearer ", ""), header("x-tenant")],
  );
  return rows[0]?.principal;
}

/** `pool` must be the same object as the option `receipt`. */
export function createOrder(pool: pg.Pool, owner: string, body: unknown): Promise<unknown> {
  const { cents } = body as { cents: number };
  return withTransaction(pool, async (tx: pg.PoolClient) => {
    const insert = "INSERT INTO orders (owner, cents) VALUES ($1, $2) RETURNING id";
    const [created] = (await tx.query<{ id: number }>(insert, [owner, cents])).rows;
    // A task in the same transaction cannot start before the commit, or survive a rollback.
    await tx.query("INSERT INTO outbox (order_id) VALUES ($1)", [created?.id]);
    return created;
  });
}

export function principalOf(pool: pg.Pool, request: Request): Promise<string | undefined> {
  return findPrincipal(pool, (name) => request.get(name));
}

export function routes(pool: pg.Pool): Router {
  return express.Router().post("/orders", async (request, response) => {
    const owner = await principalOf(pool, request);
    if (owner === undefined) {
      response.sendStatus(401);
      return;
    }
    response.status(201).json(await createOrder(pool, owner, request.body));
  });
}

const renderError: ErrorRequestHandler = (error, _request, response, next) => {
  console.error(error);
  if (response.headersSent) {
    next(error);
  } else {
    response.sendStatus(500);
  }
};

/** Returns the port, and the function to call at SIGTERM. */
export async function serve(
  client: Client,
  pool: pg.Pool,
  options: IdempotencyOptions<Request>,
  port: number,
  router = routes(pool),
): Promise<{ port: number; stop: () => Promise<void> }> {
  const principal = (request: Request) => principalOf(pool, request);
  const middleware = idempotency(client, "shop", principal, options);
  const app = express();
  // CORS goes before the middleware, and the body parser after it.
  app.use(middleware, express.json(), router);
  app.use(reportErrors, renderError); // in this order, so that Tenure sees the errors

  const server = app.listen(port, "127.0.0.1");
  await once(server, "listening");
  const stop = async () => {
    await once(server.close(), "close");
    await middleware.drain(); // handlers whose clients have left
    await client.close(); // results that are still being stored
  };
  return { port: (server.address() as AddressInfo).port, stop };
}
