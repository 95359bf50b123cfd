/** Receipts through Knex on PostgreSQL: `lease.transaction(knexAdapter(db), body)`. */

import type { Knex } from "knex";
import type { ReceiptAdapter } from "tenure/receipts";

export function knexAdapter(db: Knex): ReceiptAdapter<Knex.Transaction> {
  return {
    dialect: "postgresql",
    transaction: (fn) => db.transaction(fn),
    query: async (tx, _, values, parts) =>
      (await tx.raw<{ rows: unknown }>(parts.join("?"), values)).rows,
    watchStatements: (tx, listener) =>
      tx.on("query", ({ sql }: { sql: string }) => {
        listener(sql);
      }),
  };
}
