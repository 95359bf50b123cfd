/** The application of `test_outage.py`: Express with whole-request receipts, and perhaps a fallback. */

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";

import express from "express";
import pg from "pg";
import { idempotency, transactionOf } from "tenure/express";

import type { Start } from "./shop.js";

const { FALLBACK, FALLBACK_LIMIT, SERVICE = "" } = process.env;

export const start: Start = async (client, port) => {
  const pool = new pg.Pool({ max: 12 });
  const middleware = idempotency(client, SERVICE, () => "ada", {
    receipt: pool,
    fallback: FALLBACK === "on" && { limit: Number(FALLBACK_LIMIT) },
  });
  const app = express().set("env", "production").use(middleware);
  app.post(["/orders", "/mail"], async (request, response) => {
    const [key, value] = [request.get("idempotency-key") ?? "", randomUUID()];
    const tx = transactionOf(request, pool);
    await tx.query("INSERT INTO effects VALUES ($1, $2, $3)", [SERVICE, key, value]);
    if (request.path === "/mail") {
      await client.once(`${SERVICE}-mail`, key, () => undefined, { join: false });
    }
    await setTimeout(Number(request.query["hold"]));
    response.status(201).json({ value });
  });
  const server = app.listen(port, "127.0.0.1");
  await once(server, "listening");
  return async () => {
    await once(server.close(), "close");
    await middleware.drain();
    await pool.end();
  };
};
