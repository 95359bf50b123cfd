/** Tests of the setting `receipt`. The scripted node forgets every record, as after a worker's death. */

import assert from "node:assert/strict";
import { type TestContext, after, afterEach, describe, test } from "node:test";

import { type IdempotencyOptions, transactionOf } from "../src/express.js";
import { ReceiptError, newAttempt } from "../src/index.js";
import { pgAdapter } from "../src/receipts.js";
import { useDatabase } from "./database.js";
import { Node, endingAt } from "./scripted.js";
import { FRAMEWORKS, type Handled, type Handler, ask } from "./services.js";

const pool = await useDatabase();
await pool.query("CREATE TABLE orders (key text, UNIQUE (key) INITIALLY DEFERRED)");
after(() => pool.end());
afterEach(() => {
  assert.equal(pool.idleCount, pool.totalCount);
});

const CREATED: Handled = { status: 201, headers: [["location", "/7"]], body: "made" };

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  /** A service whose handler writes a row, and then goes on as `more`. */
  const shop = async (
    t: TestContext,
    more: Handler,
    options: IdempotencyOptions = {},
    key = newAttempt(),
  ) => {
    const node = new Node();
    const settings = { receipt: pool, log: { warn: () => undefined }, ...options };
    const handler: Handler = async (seen) => {
      const tx = transactionOf(seen.request, settings.receipt as typeof pool);
      await tx.query("INSERT INTO orders VALUES ($1)", [key]);
      return more(seen);
    };
    const service = await start(node.client(), handler, settings);
    t.after(() => service.close());
    const rows = async () =>
      (await pool.query("SELECT FROM orders WHERE key = $1", [key])).rowCount;
    return { key, node, rows, post: (body = "5") => ask(service, { body, keys: [key] }) };
  };

  describe(framework, () => {
    for (const [status, expected] of [
      [201, 1],
      [400, 0],
    ] as const) {
      test(`a ${String(status)} is the receipt, and a retry gets it without the handler`, async (t) => {
        let runs = 0;
        const { node, post, rows } = await shop(t, async ({ lease }) => {
          await lease?.transaction(pool, () => (runs += 1));
          return { ...CREATED, status };
        });
        for (const replayed of [undefined, "true"]) {
          const { body, headers, status: got } = await post();
          assert.deepEqual(
            [got, body, headers.location, headers["idempotent-replayed"]],
            [status, "made", "/7", replayed],
          );
        }
        const [first, second] = node.bodies("/v1/complete");
        assert.deepEqual(second, first);
        assert.deepEqual([(await post("6")).status, await rows(), runs], [422, expected, 1]);
      });
    }

    const never = () => false;
    const UNSTORED: Record<string, [Handler, IdempotencyOptions, RegExp]> = {
      "a server error": [() => ({ status: 503, body: "busy" }), {}, /^503 busy/],
      "a redirect that asks for a retry": [() => ({ status: 307, body: "" }), {}, /^500 .*303/],
      "a large success": [() => CREATED, { responseLimit: 1 }, /^500 .*responseLimit/],
      "a large stream": [
        () => ({ status: 200, body: ["aa", "bb", "cc"] }),
        { responseLimit: 1 },
        /^500 .*responseLimit/,
      ],
      "a declined success": [() => CREATED, { store: never }, /^500 .*declined/],
      "a success after the handler's rollback": [
        ({ request }) =>
          transactionOf(request, pool)
            .query("ROLLBACK")
            .then(() => CREATED),
        {},
        /^500 .*same key/,
      ],
      "a success whose commit is refused": [
        ({ request }) =>
          transactionOf(request, pool)
            .query("INSERT INTO orders TABLE orders")
            .then(() => CREATED),
        {},
        /^500 .*same key/,
      ],
    };
    for (const [name, [handler, options, expected]] of Object.entries(UNSTORED)) {
      test(`${name} is rolled back`, async (t) => {
        const { node, post, rows } = await shop(t, handler, options);
        const { body, status } = await post();
        assert.match(`${String(status)} ${body}`, expected);
        assert.match(endingAt(node), /^(release|abandon)$/);
        assert.equal(await rows(), 0);
      });
    }

    test("a refusal gives way to a success that commits before it", async (t) => {
      const winner = await shop(t, () => CREATED);
      const plain = pgAdapter(pool);
      let transactions = 0;
      const transaction: typeof plain.transaction = async (fn) => {
        await ((transactions += 1) === 2 && winner.post());
        return plain.transaction(fn);
      };
      const refuse = () => ({ status: 400, body: "no" });
      const { post, rows } = await shop(
        t,
        refuse,
        { receipt: { ...plain, transaction } },
        winner.key,
      );
      const { body, status } = await post();
      assert.deepEqual([status, body, await rows()], [201, "made", 1]);
    });

    test("the transaction has its isolation level, and is of no use after the response", async (t) => {
      let late = (): unknown => undefined;
      const handler: Handler = async ({ request }) => {
        const tx = transactionOf(request, pool);
        late = () => tx.query("SELECT 1");
        return {
          status: 200,
          body: JSON.stringify((await tx.query("SHOW transaction_isolation")).rows),
        };
      };
      const { post } = await shop(t, handler, { isolation: "serializable" });
      assert.match((await post()).body, /serializable/);
      assert.throws(late, ReceiptError);
    });

    test("without the table, no handler runs", async (t) => {
      const { node, post } = await shop(t, () => CREATED, {
        receipt: pgAdapter(pool, { schema: "none" }),
      });
      assert.deepEqual([(await post()).status, endingAt(node)], [500, "release"]);
    });
  });
}
