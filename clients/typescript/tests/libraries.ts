/** The same few queries in each database library, on pools of five connections. */

import { sql } from "drizzle-orm";
import { drizzle as drizzleOnMysql } from "drizzle-orm/mysql2";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import mysql from "mysql2/promise";
import pg from "pg";

import { drizzleAdapter } from "../src/drizzle.js";
import { prismaAdapter } from "../src/prisma.js";
import { type ReceiptAdapter, pgAdapter, schema } from "../src/receipts.js";
import { useDatabase } from "./database.js";
import { ITEMS, prismaOn } from "./prisma.js";

export interface Library<Tx = unknown> {
  readonly db: ReceiptAdapter<Tx>;
  readonly insert: (tx: Tx, key: string) => PromiseLike<unknown>;
  /** Counts through the pool. */
  readonly rows: (key: string) => Promise<number>;
}

const admin = await useDatabase();
await admin.query(ITEMS);
export const pool = new pg.Pool({ max: 5 });
const port = Number(process.env["TENURE_TEST_MYSQL_PORT"]);
const login = { host: "127.0.0.1", port, user: "tenure", database: "tenure" };
export const mysqlPool = mysql.createPool({ ...login, connectionLimit: 5 });
await mysqlPool.query(schema("mysql"));
await mysqlPool.query("CREATE TABLE IF NOT EXISTS typescript_items (name text)");

export const closePools = () => Promise.all([admin.end(), pool.end(), mysqlPool.end()]);

export const rows = async (key: string) =>
  (await pool.query('SELECT FROM "Item" WHERE key = $1', [key])).rows.length;
const mysqlRows = async (key: string) =>
  (await mysqlPool.query<[]>("SELECT 1 FROM typescript_items WHERE name = ?", [key]))[0].length;

export const insert = (tx: pg.PoolClient, key: string) =>
  tx.query('INSERT INTO "Item" (key) VALUES ($1)', [key]);

const items = pgTable("Item", { key: text() });
export const onDrizzle = drizzleAdapter(drizzle(pool, { schema: { items } }));
export const prisma = prismaOn(pool);

/** An adapter as a user writes it. */
const onMysql2: ReceiptAdapter<mysql.PoolConnection> = {
  dialect: "mysql",
  poolInfo: { pool: mysqlPool, size: 5 },
  query: async (tx, statement, values) => (await tx.query(statement, values))[0],
  transaction: async (fn) => {
    const tx = await mysqlPool.getConnection();
    try {
      await tx.beginTransaction();
      await fn(tx);
      await tx.commit();
    } finally {
      await tx.rollback();
      tx.release();
    }
  },
};

const library = <Tx>(db: ReceiptAdapter<Tx>, insert: Library<Tx>["insert"]) =>
  ({ db, insert, rows: db.dialect === "mysql" ? mysqlRows : rows }) as Library;

export const LIBRARIES = {
  pg: library(pgAdapter(pool), insert),
  prisma: library(prismaAdapter(prisma), (tx, key) => tx.item.create({ data: { key } })),
  drizzle: library(onDrizzle, (tx, key) => tx.insert(items).values({ key })),
  "drizzle on MySQL": library(drizzleAdapter(drizzleOnMysql(mysqlPool)), (tx, key) =>
    tx.execute(sql`INSERT INTO typescript_items VALUES (${key})`),
  ),
  mysql2: library(onMysql2, (tx, key) =>
    tx.query("INSERT INTO typescript_items VALUES (?)", [key]),
  ),
};
