// Does in TypeScript's client what program.py does in Python's.

import { drizzle } from "drizzle-orm/mysql2";
import mysql from "mysql2/promise";
import pg from "pg";
import { Client, FingerprintMismatch, portableFingerprint } from "tenure";
import { drizzleAdapter } from "tenure/drizzle";
import { transaction } from "tenure/receipts";

const [dialect, port, database, writer, cents] = process.argv.slice(2);
const settings = { host: "127.0.0.1", port: Number(port), user: "tenure", database };
const isMysql = dialect === "mysql";
const pool = isMysql ? mysql.createPool(settings) : new pg.Pool(settings);
const db = isMysql ? drizzleAdapter(drizzle(pool)) : pool;
const client = new Client();
const fingerprint = await portableFingerprint(Number(cents));

const body = (result) => async (tx) => {
  await tx[isMysql ? "execute" : "query"]("INSERT INTO effects VALUES ('typescript')");
  return result;
};

async function underLease(kind, result, options) {
  const action = (lease) => lease.transaction(db, body(result), options);
  return (await client.once("payments", `${writer}-${kind}`, action, { fingerprint })).value;
}

const withoutLease = (kind, result) =>
  transaction(db, "payments", `${writer}-${kind}`, body(result), { fingerprint });

const CALLS = {
  object: (kind) => underLease(kind, { by: "typescript", text: "paid ✓" }),
  nothing: (kind) => underLease(kind, undefined),
  step: (kind) => underLease(kind, "typescript", { step: "refund" }),
  typed: (kind) => underLease(kind, ["9.90", "AP8="]),
  "alone-é": (kind) => withoutLease(kind, ["typescript", 1]),
};

const results = {};
for (const [kind, call] of Object.entries(CALLS)) {
  try {
    results[kind] = (await call(kind)) ?? null;
  } catch (error) {
    if (!(error instanceof FingerprintMismatch)) {
      throw error;
    }
    results[kind] = "mismatch";
  }
}
console.log(JSON.stringify(results));
await Promise.all([client.close(), pool.end()]);
