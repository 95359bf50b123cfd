/** The worker of `outage.test.ts`: the README's service on Express and Prisma. A request can kill it. */

import express from "express";
import pg from "pg";

import { idempotency, transactionOf } from "../src/express.js";
import { Client } from "../src/index.js";
import { prismaAdapter } from "../src/prisma.js";
import { prismaOn } from "./prisma.js";

const pool = new pg.Pool({ max: 5 });
const prisma = prismaOn(pool);
const db = prismaAdapter(prisma);
const die = () => process.kill(process.pid, "SIGKILL");

const app = express();
const options = {
  receipt: db,
  fallback: { cooldownMs: 500 },
  leaseMs: 2000,
  log: { warn: () => 0 },
};
app.use(
  idempotency(new Client(), "shop", () => "ada", options),
  express.text(),
);
app.post("/payments", async (request, response) => {
  await prisma.item.count();
  const tx = transactionOf(request, db);
  const item = await tx.item.create({ data: { key: String(request.body) } });
  if (request.get("x-die") === "before the commit") {
    die();
  } else if (request.get("x-die") === "after the commit") {
    const [{ id }] = (await tx.$queryRawUnsafe("SELECT pg_backend_pid() AS id")) as [
      { id: number },
    ];
    pool.on("release", (_, client) => Reflect.get(client, "processID") === id && die());
  }
  response.status(201).json(item);
});
const server = app.listen(0, "127.0.0.1", () => process.send?.(server.address()));
process.on("disconnect", die);
