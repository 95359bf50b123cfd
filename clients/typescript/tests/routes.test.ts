/** Cookies and redirects as Next.js makes them, and bodies that a web server supplies. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { type IdempotencyOptions, idempotency } from "../src/fetch.js";
import { Node, REPLAY, endingAt, respond } from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

function post(node: Node, handler: () => Response, options: IdempotencyOptions = {}) {
  const route = idempotency(node.client(), "shop", () => "ada", options)(handler);
  return route(
    new Request("http://shop/", { method: "POST", headers: { "idempotency-key": "k" } }),
  );
}

test("Next.js's copy of a cookie is neither stored nor replayed", async () => {
  const name = "x-middleware-set-cookie";
  const login = () => new Response("", { headers: { [name]: "session=secret" } });
  const [node, earlier] = [new Node(), new Node()];
  assert.ok((await post(node, login)).headers.has(name));
  assert.doesNotMatch(JSON.stringify(node.seen), /secret/);
  const attributes = { "http-response": "1", status: "200", fields: `${name}: session=secret\n` };
  const payload = { type: null, body: "", attributes };
  earlier.answers["/v1/acquire"] = () => respond(200, { ...REPLAY, payload });
  assert.deepEqual([...(await post(earlier, login)).headers.keys()], ["idempotent-replayed"]);
});

test("a route's 307, 308 or thrown redirect abandons, and its 303 is stored", async () => {
  const node = new Node();
  for (const status of [307, 308, 303] as const) {
    await post(node, () => Response.redirect("http://shop/7", status));
  }
  for (const digest of ["NEXT_REDIRECT;replace;/7;307;", undefined]) {
    const error = Object.assign(new Error(), { digest });
    await assert.rejects(
      post(node, () => assert.fail(error)),
      error,
    );
  }
  assert.equal(endingAt(node), "abandon,abandon,complete,abandon,release");
});

test("only a sendfile header excuses an empty body that announces a length", async (t) => {
  for (const [name, body, ending] of [
    ["x-accel-redirect", "", "complete"],
    ["x-sendfile", "", "complete"],
    ["x-sendfile", "a", "abandon"],
    ["x-other", "", "abandon"],
  ] as const) {
    const headers = Object.entries({ "content-length": "5", [name]: "/file" });
    const node = new Node();
    await post(node, () => new Response(body || null, { headers }));
    const service = await FRAMEWORKS.express(node.client(), () => ({ status: 200, headers, body }));
    t.after(() => service.close());
    // Without a web server in front, the client misses the body.
    await ask(service).catch(() => undefined);
    assert.equal(endingAt(node), `${ending},${ending}`, name);
  }
});
