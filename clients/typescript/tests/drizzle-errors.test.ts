/** Drizzle's errors list the parameters of their query. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { inspect } from "node:util";

import { drizzle } from "drizzle-orm/node-postgres";

import { drizzleAdapter } from "../src/drizzle.js";
import { transaction } from "../src/receipts.js";
import { useDatabase } from "./database.js";

const pool = await useDatabase();
after(() => pool.end());

test("the error of a receipt's own query does not show its key", async () => {
  const db = drizzleAdapter(drizzle(pool), { schema: "missing" });
  const error = await transaction(db, "s", "secret", () => 1).catch(inspect);
  assert.match(String(error), /Failed query/);
  assert.doesNotMatch(String(error), /secret/);
});
