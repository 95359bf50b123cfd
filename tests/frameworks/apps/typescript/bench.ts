/** The benchmark's Express application. Without Tenure, it does not even import the library. */

import { readFileSync } from "node:fs";

import express, { type Request } from "express";
import pg from "pg";

const { BODIES = "", MODE, PORT } = process.env;
const [small, large] = [readFileSync(`${BODIES}/small`), readFileSync(`${BODIES}/large`)];
const pool = new pg.Pool({ idleTimeoutMillis: 0 });
const app = express().disable("etag");

async function run(db: pg.PoolClient, statements: number): Promise<void> {
  for (let row = 0; row < statements; row++) {
    const statement = row % 2 ? "SELECT n FROM counters" : "UPDATE counters SET n = n + 1";
    await db.query(`${statement} WHERE id = $1`, [row]);
  }
}

async function ordinary(_request: Request, statements: number): Promise<void> {
  const db = await pool.connect();
  try {
    await db.query("BEGIN");
    await run(db, statements);
    await db.query("COMMIT");
  } finally {
    db.release();
  }
}

let transact = ordinary;
if (MODE !== "absent") {
  const { Client } = await import("tenure");
  const { idempotency, transactionOf } = await import("tenure/express");
  const options = { optional: true, ...(MODE === "receipts" && { receipt: pool }) };
  app.use(idempotency(new Client(), "shop", () => "ada", options));
  if (MODE === "receipts") {
    transact = (request, statements) =>
      request.get("idempotency-key") === undefined
        ? ordinary(request, statements)
        : run(transactionOf<pg.PoolClient>(request, pool), statements);
  }
}

const server = app
  .use(express.json())
  .post(["/respond", "/transact"], async (request, response) => {
    const work = request.body as { statements: number; large: boolean };
    if (work.statements > 0) {
      await transact(request, work.statements);
    }
    response.type("json").send(work.large ? large : small);
  })
  .listen(Number(PORT), "127.0.0.1");
server.keepAliveTimeout = 0;
