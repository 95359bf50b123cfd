/**
 * The complete setup for a route of Next.js 15.1 or newer. In app/orders/route.ts:
 *
 *     import { after } from "next/server";
 *
 *     export const POST = ordersRoute(client, pool, PLAIN, after);
 *
 * `PLAIN` is from shop.ts. Later, pass `withReceipts(pool)` instead. Share the client and the pool
 * between routes.
 */

import type pg from "pg";
import type { Client } from "tenure";
import { type IdempotencyOptions, idempotency } from "tenure/fetch";

import { createOrder, findPrincipal } from "./shop.js";

export function ordersRoute(
  client: Client,
  pool: pg.Pool,
  options: IdempotencyOptions<Request>,
  after: (task: Promise<unknown>) => void,
): (request: Request) => Promise<Response> {
  const principal = (request: Request) => findPrincipal(pool, (name) => request.headers.get(name));
  const idempotent = idempotency(client, "shop", principal, options);
  const handle = idempotent(async (request) => {
    const owner = await principal(request);
    if (owner === undefined) {
      return new Response(null, { status: 401 });
    }
    return Response.json(await createOrder(pool, owner, await request.json()), { status: 201 });
  });
  return (request) => {
    const response = handle(request);
    after(response.catch(() => undefined)); // at SIGTERM, wait for handlers whose clients have left
    return response;
  };
}
