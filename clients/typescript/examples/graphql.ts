/**
 * A GraphQL mutation that writes once for each key. Exclude the endpoint from the middleware, as
 * shop.ts does. GraphQL responds with 200 to an error, which the middleware would replay, and its
 * login has no path of its own to exclude.
 */

import express, { type Router } from "express";
import { GraphQLError, buildSchema } from "graphql";
import { createHandler } from "graphql-http/lib/use/express";
import type pg from "pg";
import { type Client, FingerprintMismatch, TenureError, portableFingerprint } from "tenure";
import { withTransaction } from "tenure/receipts";

import { principalOf } from "./shop.js";

const schema = buildSchema(`
  input OrderInput { cents: Int! }
  type Order { id: Int! }
  type Query { ok: Boolean }
  type Mutation { placeOrder(input: OrderInput!, idempotencyKey: String): Order }
`);

interface Arguments {
  readonly input: { readonly cents: number };
  readonly idempotencyKey?: string | null;
}

export function graphqlRoutes(client: Client, pool: pg.Pool): Router {
  async function placeOrder({ input, idempotencyKey }: Arguments, { owner }: { owner?: string }) {
    if (owner === undefined) {
      throw new GraphQLError("log in first", { extensions: { code: "UNAUTHENTICATED" } });
    }
    const place = async (tx: pg.PoolClient) => {
      const insert = "INSERT INTO orders (owner, cents) VALUES ($1, $2) RETURNING id";
      return (await tx.query<{ id: number }>(insert, [owner, input.cents])).rows[0];
    };
    if (!idempotencyKey) {
      return withTransaction(pool, place);
    }
    try {
      const { value } = await client.once(
        "shop.placeOrder",
        await portableFingerprint([owner, idempotencyKey]), // each user has their own keys
        (lease) => lease.transaction(pool, place),
        { fingerprint: await portableFingerprint(input), waitMs: 5000 },
      );
      return value;
    } catch (error) {
      throw error instanceof TenureError ? forCaller(error) : error;
    }
  }

  const handler = createHandler({
    schema,
    rootValue: { placeOrder },
    context: async ({ raw }) => ({ owner: await principalOf(pool, raw) }),
  });
  return express.Router().all("/graphql", handler);
}

/** Tenure's own messages name hosts. With the receipt, a retry with the same key is always safe. */
function forCaller(error: TenureError): GraphQLError {
  console.warn(String(error));
  return error instanceof FingerprintMismatch
    ? new GraphQLError("this key was used for other input", { extensions: { code: "KEY_REUSED" } })
    : new GraphQLError("retry with the same key", { extensions: { code: "RETRY" } });
}
