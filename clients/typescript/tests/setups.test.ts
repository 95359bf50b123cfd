/** The complete setups for Fastify, Hono and Next.js, and the README's setup for NestJS. */

import "reflect-metadata";

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { type TestContext, after, test } from "node:test";

import { type ArgumentsHost, Controller, Module, Post } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import type { Response as ExpressResponse } from "express";
import { newAttempt } from "tenure";
import { withTransaction } from "tenure/receipts";
import { startTestCluster } from "tenure/testing";
import type { typeormAdapter } from "tenure/typeorm";
import { DataSource } from "typeorm";

import { serve as serveFastify } from "../examples/shop-fastify.js";
import { serve as serveHono } from "../examples/shop-hono.js";
import { ordersRoute } from "../examples/shop-next.js";
import { PLAIN, withReceipts } from "../examples/shop.js";
import { sendThreeTimes, store } from "../examples/three-sends.js";
import { useDatabase } from "./database.js";

const cluster = await startTestCluster();
const pool = await useDatabase();
after(() => Promise.all([cluster.stop(), pool.end()]));
await pool.query(`
  CREATE TABLE sessions (token text, tenant_id text, user_id text);
  INSERT INTO sessions VALUES ('ada', '1', '7'), ('ada', '2', '7');
  CREATE TABLE orders (id serial, owner text, cents int);
  CREATE TABLE outbox (order_id int)`);

const log = { warn: () => undefined };
const orders = async () => (await pool.query("TABLE orders")).rows.length;

type Send = (init: RequestInit) => Promise<Response>;
type Start = (t: TestContext, options: typeof PLAIN) => Send | Promise<Send>;

const sendTo = (port: number) => (init: RequestInit) =>
  fetch(`http://127.0.0.1:${String(port)}/orders`, init);

const listening =
  (serve: typeof serveFastify | typeof serveHono): Start =>
  async (t, options) => {
    const { port, stop } = await serve(cluster.client(), pool, options, 0);
    t.after(stop);
    return sendTo(port);
  };

const SETUPS: Record<string, Start> = {
  Fastify: listening(serveFastify),
  Hono: listening(serveHono),
  "Next.js": (_, options) => {
    const tasks: unknown[] = [];
    const route = ordersRoute(cluster.client(), pool, options, (task) => tasks.push(task));
    return (init) => {
      const response = route(new Request("http://shop/orders", init));
      assert.equal(tasks.splice(0).length, 1);
      return response;
    };
  },
};

function order(key?: string, headers = {}): RequestInit {
  return {
    method: "POST",
    headers: {
      authorization: "Bearer ada",
      "x-tenant": "1",
      "content-type": "application/json",
      connection: "close",
      ...(key !== undefined && { "idempotency-key": key }),
      ...headers,
    },
    body: JSON.stringify({ cents: 990 }),
  };
}

for (const [framework, start] of Object.entries(SETUPS)) {
  for (const [name, options] of Object.entries({ plain: PLAIN, receipts: withReceipts(pool) })) {
    test(`${framework}, ${name}: only a keyed retry of the same user and tenant is replayed`, async (t) => {
      const [send, key, before] = [await start(t, options), newAttempt(), await orders()];
      const sent = [
        await send(order(key)),
        await send(order(key)),
        await send(order(key, { "x-tenant": "2" })),
        await send(order()),
        await send(order(key, { authorization: "Bearer expired" })),
      ];
      assert.deepEqual(
        sent.map(({ headers, status }) => [status, headers.has("idempotent-replayed")].join()),
        ["201,false", "201,true", "201,false", "201,false", "401,false"],
      );
      assert.equal(await orders(), before + 3);
    });
  }

  test(`${framework} passes the three sends`, async (t) => {
    const send = await start(t, { ...withReceipts(pool), log, store });
    assert.equal((await sendThreeTimes((key) => send(order(key)), orders)).status, 201);
  });
}

test("NestJS rolls back an error that a filter renders as a success", async (t) => {
  const main = /^ +const receipt = typeormAdapter.*?\n\n/ms.exec(readFileSync("README.md", "utf8"));
  const file = new URL("nest-main.js", import.meta.url);
  writeFileSync(
    file,
    `import { tap } from "rxjs";
    import { idempotency, reportErrors } from "tenure/express";
    import { typeormAdapter } from "tenure/typeorm";
    import { DataSource } from "typeorm";
    export function setUp(app, client, accountOf) { ${main?.[0] ?? assert.fail()} return receipt; }`,
  );
  const { setUp } = (await import(file.href)) as {
    setUp: (...parts: unknown[]) => ReturnType<typeof typeormAdapter>;
  };

  let hasWritten = false;
  class Orders {
    async create() {
      await withTransaction(receipt, (tx) => tx.query("INSERT INTO orders (cents) VALUES (1)"));
      hasWritten = true;
      throw new RangeError();
    }
  }
  // The compiler's settings have no legacy decorators.
  const create = Reflect.getOwnPropertyDescriptor(Orders.prototype, "create") ?? assert.fail();
  Post("orders")(Orders.prototype, "create", create);
  Controller()(Orders);
  const dataSource = await new DataSource({ type: "postgres" }).initialize();
  // eslint-disable-next-line @typescript-eslint/no-extraneous-class -- as NestJS has it
  class Shop {}
  const providers = [{ provide: DataSource, useValue: dataSource }];
  Module({ controllers: [Orders], providers })(Shop);
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- NestJS declares its options as a class
  const app = await NestFactory.create(Shop, { logger: false });
  t.after(() => Promise.all([app.close(), dataSource.destroy()]));
  const receipt = setUp(app, cluster.client(), () => "ada");
  app.useGlobalFilters({
    catch: (_: unknown, host: ArgumentsHost) =>
      host.switchToHttp().getResponse<ExpressResponse>().sendStatus(200),
  });
  const { port } = ((await app.listen(0, "127.0.0.1")) as Server).address() as AddressInfo;

  const before = await orders();
  const { status } = await sendTo(port)(order(newAttempt()));
  assert.deepEqual([hasWritten, status, await orders()], [true, 500, before]);
});
