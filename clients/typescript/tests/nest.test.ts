/** NestJS with TypeORM and nestjs-cls: one handler, with and without a key. */

/* eslint-disable @typescript-eslint/no-unsafe-class-instance-assignment -- these libraries declare their options as classes */

import "reflect-metadata";

import assert from "node:assert/strict";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { after, test } from "node:test";

import { ClsPluginTransactional, Propagation, TransactionHost } from "@nestjs-cls/transactional";
import { Body, Controller, ForbiddenException, Module, Post } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ClsModule } from "nestjs-cls";
import { DataSource, type EntityManager, EntitySchema } from "typeorm";

import { idempotency } from "../src/express.js";
import { ReceiptError, newAttempt } from "../src/index.js";
import { schema, transaction } from "../src/receipts.js";
import { checkAdapter } from "../src/testing.js";
import { TypeormClsAdapter, typeormAdapter } from "../src/typeorm.js";
import { useDatabase } from "./database.js";
import { Node } from "./scripted.js";
import { ask } from "./services.js";

const pool = await useDatabase();
const Order = new EntitySchema<{ id: number; name: string }>({
  name: "orders",
  columns: { id: { type: Number, primary: true, generated: true }, name: { type: String } },
});
const dataSource = new DataSource({ type: "postgres", entities: [Order], synchronize: true });
await dataSource.initialize();

type Host = TransactionHost<TypeormClsAdapter<EntityManager>>;
const save = (host: Host, name: string) => host.tx.getRepository(Order).save({ name });
const runnerOf = (host: Host) => host.tx.queryRunner ?? assert.fail();
const fail = () => Promise.reject(new RangeError());

/** Each handler leaves one row. */
const HANDLERS: Record<string, (host: Host, name: string) => Promise<unknown>> = {
  "only saves": save,
  "has a transaction": (host, name) => host.withTransaction(() => save(host, name)),
  commits: (host, name) =>
    host.withTransaction(async () => {
      await save(host, name);
      await runnerOf(host).commitTransaction();
      await save(host, name);
      await runnerOf(host).rollbackTransaction();
      await runnerOf(host).release();
    }),
  "catches a failed transaction": async (host, name) => {
    await host.withTransaction(() => save(host, name).then(fail)).catch(() => undefined);
    await save(host, name);
  },
  "catches a failed savepoint": (host, name) =>
    host.withTransaction(async () => {
      const nested = () => save(host, name).then(fail);
      await host.withTransaction(Propagation.Nested, nested).catch(() => undefined);
      await host.tx.transaction((manager) => manager.save(Order, { name }));
    }),
};

class Orders {
  create({ how, name }: { how: string; name: string }) {
    return HANDLERS[how]?.(app.get(TransactionHost), name);
  }
}
// The compiler's settings have no legacy decorators.
const create = Reflect.getOwnPropertyDescriptor(Orders.prototype, "create") ?? assert.fail();
Body()(Orders.prototype, "create", 0);
Post("payments")(Orders.prototype, "create", create);
Controller()(Orders);

const moduleOf = (metadata: Parameters<typeof Module>[0]) => {
  // eslint-disable-next-line @typescript-eslint/no-extraneous-class -- as NestJS has it
  const module = class {};
  Module(metadata)(module);
  return module;
};
const providers = [{ provide: DataSource, useValue: dataSource }];
const plugin = new ClsPluginTransactional({
  imports: [moduleOf({ providers, exports: [DataSource] })],
  adapter: new TypeormClsAdapter<EntityManager>({ dataSourceToken: DataSource }),
});
const app = await NestFactory.create(
  moduleOf({ imports: [ClsModule.forRoot({ plugins: [plugin] })], controllers: [Orders] }),
  { logger: false },
);
const warnings: string[] = [];
app.use(
  // The node forgets each record, so only the receipt prevents a second row.
  idempotency(new Node().client(), "shop", () => "ada", {
    optional: true,
    receipt: typeormAdapter(app.get(DataSource)),
    log: { warn: (message) => warnings.push(message) },
  }),
);
const address = ((await app.listen(0, "127.0.0.1")) as Server).address() as AddressInfo;
after(() => Promise.all([app.close(), dataSource.destroy(), pool.end()]));

const rows = (name: string) => dataSource.getRepository(Order).countBy({ name });
async function post(how: string, name: string, keys: string[]) {
  const headers = [["content-type", "application/json"]] as const;
  const { status } = await ask(address, { headers, keys, body: JSON.stringify({ how, name }) });
  return [status, await rows(name)].join();
}

for (const how of Object.keys(HANDLERS)) {
  test(`a handler that ${how} writes once with a key, and each time without`, async () => {
    const name = newAttempt();
    const seen = [];
    for (const keys of [[name], [name], [], []]) {
      seen.push(await post(how, name, keys));
    }
    assert.deepEqual([seen, warnings], [["201,1", "201,1", "201,2", "201,3"], []]);
  });
}

test("under a key, a commit does not outlast the failure of its request", async () => {
  HANDLERS["fails"] = async (host, name) => {
    await HANDLERS["commits"]?.(host, name);
    await fail();
  };
  const name = newAttempt();
  assert.deepEqual(
    [await post("fails", name, [name]), await post("fails", name, [])],
    ["500,0", "500,1"],
  );
});

test("RequiresNew inside a transaction commits by itself", async () => {
  HANDLERS["audits"] = (host, name) =>
    host.withTransaction(() =>
      host.withTransaction(Propagation.RequiresNew, () => save(host, name)).then(fail),
    );
  const name = newAttempt();
  assert.deepEqual(
    [await post("audits", name, [name]), await post("audits", name, [])],
    ["500,1", "500,2"],
  );
});

test("a handler may read through its usual repository, but not write", async () => {
  HANDLERS["bypasses"] = (_, name) => dataSource.getRepository(Order).save({ name }).catch(String);
  assert.equal(await post("bypasses", "bypassed", [newAttempt()]), "500,0");
  assert.match(warnings.splice(0).join(), /repository.*second pool/);
  assert.equal(await post("bypasses", "bypassed", []), "201,1");
  HANDLERS["reads"] = (_, name) => rows(name);
  assert.equal(await post("reads", "read", [newAttempt()]), "201,0");
  assert.match(warnings.splice(0).join(), /^POST "\/payments" succeeded without using/);
});

for (const how of ["only saves", "has a transaction", "commits", "catches a failed transaction"]) {
  test(`a handler that ${how} and then responds with 403 commits as without a key`, async () => {
    HANDLERS["denies"] = async (host, name) => {
      await HANDLERS[how]?.(host, name);
      throw new ForbiddenException();
    };
    const name = newAttempt();
    assert.deepEqual(
      [await post("denies", name, [name]), await post("denies", name, [])],
      ["403,1", "403,2"],
    );
  });
}

test("the body of a receipt cannot commit", async () => {
  const name = newAttempt();
  const commit = transaction(typeormAdapter(dataSource), "s", name, async (manager) => {
    await manager.save(Order, { name });
    await manager.queryRunner?.commitTransaction();
  });
  await assert.rejects(commit, ReceiptError);
  assert.equal(await rows(name), 0);
});

test("the adapter keeps the contract on both databases", async (t) => {
  await checkAdapter(typeormAdapter(dataSource));
  const port = Number(process.env["TENURE_TEST_MYSQL_PORT"]);
  const login = { host: "127.0.0.1", port, username: "tenure", database: "tenure" };
  const mariadb = await new DataSource({ type: "mariadb", ...login }).initialize();
  t.after(() => mariadb.destroy());
  await mariadb.query(schema("mysql"));
  await checkAdapter(typeormAdapter(mariadb));
});
