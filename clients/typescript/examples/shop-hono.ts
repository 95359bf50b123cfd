/** The complete setup for Hono. Pass `PLAIN` from shop.ts first, and later `withReceipts(pool)`. */

import { once } from "node:events";
import type { AddressInfo } from "node:net";

import { serve as listen } from "@hono/node-server";
import { type Context, Hono } from "hono";
import type pg from "pg";
import type { Client } from "tenure";
import { type IdempotencyOptions, idempotency } from "tenure/hono";

import { createOrder, findPrincipal } from "./shop.js";

interface Env {
  Variables: { owner: string | undefined };
}

/** Returns the port, and the function to call at SIGTERM. */
export async function serve(
  client: Client,
  pool: pg.Pool,
  options: IdempotencyOptions<Context<Env>>,
  port: number,
): Promise<{ port: number; stop: () => Promise<void> }> {
  const middleware = idempotency(client, "shop", (c: Context<Env>) => c.get("owner"), options);
  const app = new Hono<Env>();
  // CORS and authentication go before the middleware.
  app.use(async (c, next) => {
    c.set("owner", await findPrincipal(pool, (name) => c.req.header(name)));
    await next();
  });
  app.use(middleware);
  app.post("/orders", async (c) => {
    const owner = c.get("owner");
    if (owner === undefined) {
      return c.body(null, 401);
    }
    return c.json(await createOrder(pool, owner, await c.req.json()), 201);
  });

  const server = listen({ fetch: app.fetch, hostname: "127.0.0.1", port });
  await once(server, "listening");
  const stop = async () => {
    await once(server.close(), "close");
    await middleware.drain(); // handlers whose clients have left
    await client.close(); // results that are still being stored
  };
  return { port: (server.address() as AddressInfo).port, stop };
}
