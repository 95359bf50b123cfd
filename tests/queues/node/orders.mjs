// The reader's code in the JavaScript recipes. The oracle says what each run does.

import { get } from "node:http";
import { text } from "node:stream/consumers";
import pg from "pg";
import { portableFingerprint } from "tenure";

const port = Number(process.env.TENURE_TEST_POSTGRESQL_PORT);
const pool = new pg.Pool({ host: "127.0.0.1", port, user: "tenure", max: 1 });
const VALUES = { ok: "packed", large: "x".repeat(2 ** 21), opaque: () => {} };

export const tell = (event, order) =>
  new Promise((resolve, reject) => {
    const url = `${process.env.ORACLE}/${event}/${order.id}`;
    get(url, { agent: false }, (response) => resolve(text(response))).on("error", reject);
  });

export async function parse(body) {
  const order = JSON.parse(body);
  await tell("delivered", order);
  return order;
}

export const fingerprint = (order) => portableFingerprint(order.amount);

export async function pack(order, lease) {
  const insert = async (db) => void (await db.query("INSERT INTO packed VALUES ($1)", [order.id]));
  const word = await tell("began", order);
  if (word === "throw") throw new Error("the action has failed");
  if (word === "write") await (lease ? lease.transaction(pool, insert) : insert(pool));
  return VALUES[await tell("written", order)];
}

export const withoutTenure = (_scope, _key, action) => action();
