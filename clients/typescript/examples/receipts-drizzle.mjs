// The table of receipts on PostgreSQL. Copy it into your Drizzle schema.
import { customType, index, pgTable, primaryKey, text, timestamp } from "drizzle-orm/pg-core";

const bytea = customType({ dataType: () => "bytea" });

export const tenureReceipts = pgTable(
  "tenure_receipts",
  {
    scope: text("scope").notNull(),
    key: text("key").notNull(),
    step: text("step").notNull(),
    fingerprint: text("fingerprint"),
    attempt: text("attempt").notNull(),
    result: bytea("result"),
    resultType: text("result_type"),
    resultAttributes: text("result_attributes"),
    writtenAt: timestamp("written_at", { withTimezone: true }).notNull(),
  },
  (table) => [
    primaryKey({ name: "tenure_receipts_pkey", columns: [table.scope, table.key, table.step] }),
    index("tenure_receipts_written_at").on(table.writtenAt),
  ],
);
