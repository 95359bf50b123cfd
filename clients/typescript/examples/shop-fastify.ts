/** The complete setup for Fastify. Pass `PLAIN` from shop.ts first, and later `withReceipts(pool)`. */

import type { AddressInfo } from "node:net";

import Fastify, { type FastifyRequest } from "fastify";
import type pg from "pg";
import type { Client } from "tenure";
import { type IdempotencyOptions, idempotency } from "tenure/fastify";

import { createOrder, findPrincipal } from "./shop.js";

/** Returns the port, and the function to call at SIGTERM. */
export async function serve(
  client: Client,
  pool: pg.Pool,
  options: IdempotencyOptions<FastifyRequest>,
  port: number,
): Promise<{ port: number; stop: () => Promise<void> }> {
  const ownerOf = (request: FastifyRequest) => request.getDecorator<string | undefined>("owner");
  const hook = idempotency(client, "shop", ownerOf, options);
  const app = Fastify().decorateRequest("owner");
  // Authenticate in onRequest, which runs before preParsing.
  app.addHook("onRequest", async (request) => {
    const owner = await findPrincipal(pool, (name) => request.headers[name]?.toString());
    request.setDecorator("owner", owner);
  });
  app.addHook("preParsing", hook);
  app.post("/orders", async (request, reply) => {
    const owner = ownerOf(request);
    if (owner === undefined) {
      return reply.code(401).send();
    }
    return reply.code(201).send(await createOrder(pool, owner, request.body));
  });

  await app.listen({ host: "127.0.0.1", port });
  const stop = async () => {
    await app.close();
    await hook.drain(); // handlers whose clients have left
    await client.close(); // results that are still being stored
  };
  return { port: (app.server.address() as AddressInfo).port, stop };
}
