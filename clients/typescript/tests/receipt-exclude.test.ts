/** Routes that run without the whole-request receipt. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { InvalidArgument } from "../src/index.js";
import { idempotency } from "../src/fetch.js";
import { useDatabase } from "./database.js";
import { Node, endingAt } from "./scripted.js";
import { FRAMEWORKS, type Handler } from "./services.js";

const pool = await useDatabase();
after(() => pool.end());

for (const [name, start] of Object.entries(FRAMEWORKS)) {
  test(`${name}: an excluded route holds no connection, and never falls back`, async (t) => {
    const handler: Handler = () => ({
      status: 200,
      body: String(pool.totalCount - pool.idleCount),
    });
    const options = {
      receipt: pool,
      receiptExclude: ["/checkout/*"],
      fallback: { timeoutMs: 1000 },
      log: { warn: () => undefined },
    };
    const node = new Node();
    const service = await start(node.client({ timeoutMs: 1000 }), handler, options, name);
    t.after(() => service.close());
    const post = async (path: string, key: string) => {
      const headers = { "idempotency-key": key, "x-account": "ada" };
      const url = `http://127.0.0.1:${String(service.port)}${path}`;
      const response = await fetch(url, { method: "POST", headers });
      return response.ok ? `${await response.text()} held` : response.status;
    };
    assert.deepEqual(
      [await post("/checkout/1?a", "a"), await post("/other", "b")],
      ["0 held", "1 held"],
    );
    assert.equal(endingAt(node), "complete,complete");
    node.answers["/v1/acquire"] = () => "unsent";
    assert.deepEqual([await post("/other", "c"), await post("/checkout/1", "d")], ["1 held", 503]);
  });
}

test("a pattern that cannot match is refused", () => {
  const options = { receipt: pool, receiptExclude: ["checkout"] };
  assert.throws(
    () => idempotency(new Node().client(), "shop", () => "ada", options),
    InvalidArgument,
  );
});
