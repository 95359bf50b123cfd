/** The examples for an existing application: its setup, the three sends, and GraphQL. */

import assert from "node:assert/strict";
import { type TestContext, after, test } from "node:test";

import express, { type ErrorRequestHandler, type RequestHandler, type Router } from "express";
import { newAttempt } from "tenure";
import { reportErrors } from "tenure/express";
import { withTransaction } from "tenure/receipts";
import { startTestCluster } from "tenure/testing";

import { graphqlRoutes } from "../examples/graphql.js";
import { PLAIN, serve, withReceipts } from "../examples/shop.js";
import { sendThreeTimes, store } from "../examples/three-sends.js";
import { useDatabase } from "./database.js";

const cluster = await startTestCluster();
const pool = await useDatabase();
after(() => Promise.all([cluster.stop(), pool.end()]));
await pool.query(`
  CREATE TABLE sessions (token text, tenant_id text, user_id text);
  INSERT INTO sessions VALUES ('ada', '1', '7'), ('ada', '2', '7');
  CREATE TABLE orders (id serial, owner text, cents int CHECK (cents > 0));
  CREATE TABLE outbox (order_id int)`);

const INSERT = "INSERT INTO orders (cents) VALUES (1)";
const log = { warn: () => undefined };
const tasks: string[] = [];

async function effects() {
  const rows = async (table: string) => (await pool.query(`TABLE ${table}`)).rows.length;
  return { orders: await rows("orders"), outbox: await rows("outbox"), tasks: [...tasks] };
}

async function start(t: TestContext, options: typeof PLAIN, router?: Router) {
  await pool.query("TRUNCATE orders, outbox");
  const { port, stop } = await serve(cluster.client(), pool, { ...options, log }, 0, router);
  t.after(stop);
  return (key?: string, headers = {}, path = "/orders", body: object = { cents: 990 }) =>
    fetch(`http://127.0.0.1:${String(port)}${path}`, {
      method: "POST",
      headers: {
        authorization: "Bearer ada",
        "x-tenant": "1",
        "content-type": "application/json",
        connection: "close",
        ...(key !== undefined && { "idempotency-key": key }),
        ...headers,
      },
      body: JSON.stringify(body),
    });
}

for (const [name, options] of Object.entries({ plain: PLAIN, receipts: withReceipts(pool) })) {
  test(`${name}: only a keyed retry of the same user and tenant is replayed`, async (t) => {
    const post = await start(t, options);
    const key = newAttempt();
    const sent = [
      await post(key),
      await post(key),
      await post(key, { "x-tenant": "2" }),
      await post(),
      await post(key, { authorization: "Bearer expired" }),
    ];
    assert.deepEqual(
      sent.map(({ headers, status }) => [status, headers.has("idempotent-replayed")].join()),
      ["201,false", "201,true", "201,false", "201,false", "401,false"],
    );
    assert.deepEqual(await effects(), { orders: 3, outbox: 3, tasks: [] });
  });
}

test("with receipts, an error that is rendered as a success is rolled back", async (t) => {
  // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the parameters
  const asSuccess: ErrorRequestHandler = (_error, _request, response, _next) => response.end();
  const fail = () => withTransaction(pool, (tx) => tx.query(INSERT)).then(() => assert.fail());
  const post = await start(
    t,
    withReceipts(pool),
    express.Router().use(fail, reportErrors, asSuccess),
  );
  assert.deepEqual([(await post(newAttempt())).status, (await effects()).orders], [500, 0]);
});

test("the example passes the three sends, also with a response of 4xx", async (t) => {
  const post = await start(t, { ...withReceipts(pool), store });
  assert.equal((await sendThreeTimes(post, effects)).status, 201);
  assert.equal((await sendThreeTimes((key) => post(key, {}, "/none"), effects)).status, 404);
  assert.deepEqual(await effects(), { orders: 1, outbox: 1, tasks: [] });
});

for (const [name, escape] of Object.entries({
  "a write through a second connection": () => pool.query(INSERT),
  "a task that is queued before the commit": () => tasks.push("confirm"),
})) {
  test(`the third send finds ${name}, and two sends do not`, async (t) => {
    t.after(() => tasks.splice(0));
    const handler: RequestHandler = async (_request, response) => {
      await withTransaction(pool, (tx) => tx.query(INSERT));
      await escape();
      response.sendStatus(201);
    };
    const post = await start(t, { ...withReceipts(pool), store }, express.Router().use(handler));
    const key = newAttempt();
    const once = await post(key).then(effects);
    assert.deepEqual(await post(key).then(effects), once);
    await assert.rejects(sendThreeTimes(post, effects), /survived its request's rollback/);
  });
}

test("the three sends find a request that is not protected", async (t) => {
  const post = await start(t, { ...withReceipts(pool), store });
  const excluded = (key: string) => post(key, {}, "/auth/login");
  await assert.rejects(sendThreeTimes(excluded, effects), /not protected/);
});

test("a GraphQL mutation writes once for each key, and its errors are not replayed", async (t) => {
  t.mock.method(console, "warn", log.warn);
  const post = await start(t, PLAIN, graphqlRoutes(cluster.client(), pool));
  const query = `mutation ($key: String, $cents: Int!) {
    placeOrder(input: { cents: $cents }, idempotencyKey: $key) { id }
  }`;
  const place = async (key: string | null, cents: number, headers = {}) => {
    const response = await post("same", headers, "/graphql", { query, variables: { key, cents } });
    assert.equal(response.status, 200);
    const { data, errors } = (await response.json()) as {
      data: { placeOrder: { id: number } | null };
      errors?: { extensions?: { code: string } }[];
    };
    return data.placeOrder?.id ?? errors?.[0]?.extensions?.code ?? "error";
  };
  assert.equal(await place("k", 0), "error");
  const [first, concurrent] = await Promise.all([place("k", 990), place("k", 990)]);
  assert.deepEqual([typeof first, concurrent, await place("k", 990)], ["number", first, first]);
  assert.equal(await place("k", 1), "KEY_REUSED");
  assert.equal(await place("k", 990, { authorization: "" }), "UNAUTHENTICATED");
  assert.equal((await effects()).orders, 1);
  await Promise.all([place("k", 990, { "x-tenant": "2" }), place(null, 990), place(null, 990)]);
  assert.equal((await effects()).orders, 4);
});
