/** The oracle's databases: PostgreSQL through a `pg` pool, and MySQL through TypeORM. */

import pg from "pg";
import { transactionOf } from "tenure/express";
import { type ReceiptAdapter, type WithTransactionOptions, withTransaction } from "tenure/receipts";
import { typeormAdapter } from "tenure/typeorm";
import type { EntityManager } from "typeorm";

export type Query = (statement: string) => Promise<unknown>;

export interface Database {
  receipt: pg.Pool | ReceiptAdapter<EntityManager>;
  /** Commits by itself. */
  query: Query;
  inRequest(request: object): Query;
  transaction(
    body: (query: Query) => Promise<void>,
    options: WithTransactionOptions,
  ): Promise<void>;
}

const { DATABASE = "", DATABASE_PORT, DIALECT } = process.env;
const address = { host: "127.0.0.1", port: Number(DATABASE_PORT), database: DATABASE };

function postgresql(): Database {
  const pool = new pg.Pool({ ...address, user: "tenure" });
  const through = (db: pg.Pool | pg.PoolClient) => async (statement: string) =>
    (await db.query<object>(statement)).rows;
  return {
    receipt: pool,
    query: through(pool),
    inRequest: (request) => through(transactionOf<pg.PoolClient>(request, pool)),
    transaction: (body, options) =>
      withTransaction(pool, (tx: pg.PoolClient) => body(through(tx)), options),
  };
}

async function mysql(): Promise<Database> {
  const { DataSource } = await import("typeorm");
  const source = new DataSource({ ...address, type: "mariadb", username: "tenure" });
  const adapter = typeormAdapter<EntityManager>(await source.initialize());
  const through = (db: EntityManager) => (statement: string) => db.query<unknown>(statement);
  return {
    receipt: adapter,
    query: through(source.manager),
    inRequest: (request) => through(transactionOf(request, adapter)),
    transaction: (body, options) => withTransaction(adapter, (tx) => body(through(tx)), options),
  };
}

export async function connect(): Promise<Database> {
  return DIALECT === "mysql" ? mysql() : postgresql();
}
