// An Express service that knows nothing of Tenure. A unique key makes its write idempotent.
import { createRequire } from "node:module";

const require = createRequire(new URL("../../../clients/typescript/", import.meta.url));
const express = require("express");
const { Pool } = require("pg");

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
pool.on("error", console.error);

const INSERT = `
  WITH claimed AS (INSERT INTO claims VALUES ($1) ON CONFLICT DO NOTHING RETURNING id),
    ordered AS (INSERT INTO orders (id) SELECT id FROM claimed)
  INSERT INTO items (id) SELECT id FROM claimed`;

express()
  .use(express.json())
  .post("/orders", async (request, response) => {
    await pool.query(INSERT, [request.body.order]);
    response.status(201).json({ order: request.body.order });
  })
  .listen(Number(process.argv[2]), "127.0.0.1");
