/** Tests of the persistence layer with the idempotency utility of Powertools. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import {
  IdempotencyAlreadyInProgressError,
  IdempotencyConfig,
  IdempotencyPersistenceLayerError,
  IdempotencyValidationError,
  makeIdempotent,
} from "@aws-lambda-powertools/idempotency";
import type { Context } from "aws-lambda";

import { LeaseLost, newAttempt } from "../src/index.js";
import { TenurePersistenceLayer } from "../src/powertools.js";
import { startTestCluster } from "../src/testing.js";

interface Order {
  readonly id: string;
  readonly cents?: number;
}

const cluster = await startTestCluster();
after(() => cluster.stop());

/** The context of a Lambda invocation. */
const context = (leftMs = 30_000) => ({ getRemainingTimeInMillis: () => leftMs }) as Context;

/** A Lambda handler that runs an action once for each event's id, in an environment of its own. */
function handler<T>(
  action: (order: Order) => T | Promise<T>,
  options: ConstructorParameters<typeof IdempotencyConfig>[0] = {},
): (order: Order, context: Context) => Promise<T> {
  const config = new IdempotencyConfig({ eventKeyJmesPath: "id", ...options });
  const persistenceStore = new TenurePersistenceLayer(cluster.client(), { scope: "lambda" });
  const run = makeIdempotent(async (order: Order) => action(order), {
    persistenceStore,
    config,
    keyPrefix: "pay",
  });
  return async (order, context) => {
    config.registerLambdaContext(context);
    return run(order);
  };
}

test("a duplicate is handed the response", async () => {
  const id = newAttempt();
  let runs = 0;
  const pay = handler(({ id }) => ({ paid: id, run: (runs += 1) }));
  assert.deepEqual(await pay({ id }, context()), { paid: id, run: 1 });
  assert.deepEqual(await pay({ id }, context()), { paid: id, run: 1 });
  assert.equal((await pay({ id: newAttempt() }, context())).run, 2);
});

test("a response of nothing is a response", async () => {
  const id = newAttempt();
  let runs = 0;
  const pay = handler((): unknown => {
    runs += 1;
    return undefined;
  });
  const nothing: unknown[] = [await pay({ id }, context()), await pay({ id }, context())];
  assert.deepEqual(nothing, [undefined, undefined]);
  assert.equal(runs, 1);
});

test("a duplicate while it runs is refused", async () => {
  const id = newAttempt();
  const pay: ReturnType<typeof handler> = handler(async (order) => {
    await assert.rejects(pay(order, context()), IdempotencyAlreadyInProgressError);
    await assert.rejects(pay({ ...order }, context()), IdempotencyAlreadyInProgressError);
    return "paid";
  });
  assert.equal(await pay({ id }, context()), "paid");
  assert.equal(await pay({ id }, context()), "paid");
});

test("an invocation that ran into its timeout cannot overwrite the next one's response", async () => {
  const id = newAttempt();
  const next = handler(() => "next");
  const slow = handler(async (order) => {
    await cluster.advance(31_000);
    // Even if the next one runs in the same environment, and returns first.
    assert.equal(await next({ ...order }, context()), "next");
    return "late";
  });
  await assert.rejects(slow({ id }, context()), (error: Error) => {
    assert.ok(error instanceof IdempotencyPersistenceLayerError);
    assert.ok(error.cause instanceof LeaseLost);
    return true;
  });
  assert.equal(await next({ id }, context()), "next");
});

test("the next one in the same environment does not lend its token", async () => {
  const id = newAttempt();
  let runs = 0;
  const pay: ReturnType<typeof handler> = handler(async (order) => {
    runs += 1;
    if (runs === 2) {
      return "next";
    }
    await cluster.advance(31_000);
    const late = pay({ ...order }, context());
    assert.equal(await late, "next");
    return "late";
  });
  await assert.rejects(pay({ id }, context()), IdempotencyPersistenceLayerError);
  assert.equal(await pay({ id }, context()), "next");
});

test("invocations with the same text for data do not lend each other their tokens", async () => {
  const id = newAttempt();
  let runs = 0;
  const persistenceStore = new TenurePersistenceLayer(cluster.client(), { leaseMs: 30_000 });
  const pay = makeIdempotent(
    async (text: string): Promise<string> => {
      runs += 1;
      if (runs === 1) {
        await cluster.advance(31_000);
        await assert.rejects(pay(text), IdempotencyPersistenceLayerError);
        return "late";
      }
      return "next";
    },
    { persistenceStore },
  );
  await assert.rejects(pay(id), IdempotencyPersistenceLayerError);
});

test("an error releases", async () => {
  const id = newAttempt();
  let runs = 0;
  const pay = handler(() => {
    runs += 1;
    if (runs === 1) {
      throw new Error("no");
    }
    return "paid";
  });
  await assert.rejects(pay({ id }, context()), /no/);
  assert.equal(await pay({ id }, context()), "paid");
});

test("another payload for the same key is refused", async () => {
  for (const useLocalCache of [false, true]) {
    const id = newAttempt();
    const pay = handler(({ cents }) => cents, {
      payloadValidationJmesPath: "cents",
      useLocalCache,
    });
    assert.equal(await pay({ id, cents: 990 }, context()), 990);
    assert.equal(await pay({ id, cents: 990 }, context()), 990);
    const other = pay({ id, cents: 1990 }, context());
    await assert.rejects(other, (error: Error) =>
      [error, error.cause].some((one) => one instanceof IdempotencyValidationError),
    );
  }
});

test("the lease is the time that the invocation has left", async () => {
  const id = newAttempt();
  const next = handler(() => "next");
  const slow = handler(async (order) => {
    await cluster.advance(4000);
    await assert.rejects(next({ ...order }, context()), IdempotencyAlreadyInProgressError);
    await cluster.advance(2000);
    return next({ ...order }, context());
  });
  await assert.rejects(slow({ id }, context(5000)), IdempotencyPersistenceLayerError);
});

test("a handler that changes its event is released and recorded under the first key", async () => {
  const [id, other] = [newAttempt(), newAttempt()];
  let runs = 0;
  const change = (order: Order) => {
    Object.assign(order, { id: other, cents: 2 });
    runs += 1;
    assert.ok(runs > 1, "declined");
    return runs;
  };
  const pay = handler(change, { useLocalCache: true, payloadValidationJmesPath: "cents" });
  await assert.rejects(pay({ id, cents: 1 }, context()), /declined/);
  assert.equal(await pay({ id, cents: 1 }, context()), 2);
  assert.equal(await pay({ id, cents: 1 }, context()), 2);
  assert.equal(await pay({ id: other, cents: 2 }, context()), 3);
});
