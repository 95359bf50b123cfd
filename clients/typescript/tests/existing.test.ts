/** What an existing application needs: anonymous requests, excluded paths and its router's redirects. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";

import { idempotency, leaseOf } from "../src/fetch.js";
import { newAttempt } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";
import { Node } from "./scripted.js";
import { type Asked, FRAMEWORKS, type Service, ask } from "./services.js";

const cluster = await startTestCluster();
const client = cluster.client();
after(() => cluster.stop());

/** The status, and the body of a success. */
async function post(service: Service, asked: Asked): Promise<string> {
  const { body, status } = await ask(service, asked);
  return status === 200 ? body : String(status);
}

function counting() {
  let runs = 0;
  return () => ({ status: 200, body: `run ${String((runs += 1))}` });
}

const request = (path: string, key = "k") =>
  new Request(`http://shop${path}`, { method: "POST", headers: { "idempotency-key": key } });

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  describe(framework, () => {
    test("with allowAnonymous, only a request without a principal passes through", async (t) => {
      const warnings: string[] = [];
      const log = { warn: (message: string) => warnings.push(message) };
      const service = await start(client, counting(), { allowAnonymous: true, log });
      t.after(() => service.close());
      assert.deepEqual([await post(service, { account: null, keys: [] }), warnings], ["run 1", []]);
      const keys = [newAttempt()];
      const seen = [];
      for (const asked of [
        { account: null, keys },
        { account: "", keys },
        { account: null, keys: ["mal formed"] },
        { keys },
        { keys },
        { keys: [] },
      ]) {
        seen.push(await post(service, asked));
      }
      assert.deepEqual(seen, ["run 2", "run 3", "run 4", "run 5", "run 5", "400"]);
      assert.equal(warnings.length, 1);
    });

    test("an excluded path passes before the principal and the body", async (t) => {
      const exclude = ["/log.in", "/auth/*", "*/hook", "/a*a*a"];
      const service = await start(client, counting(), { exclude, requestLimit: 1 });
      t.after(() => service.close());
      for (const path of ["/log.in", "/log.in?to=/", "/auth/", "/auth/a/b", "/b/hook", "/aaa"]) {
        assert.match(await post(service, { path, account: null }), /^run/, path);
      }
      for (const path of ["/log-in", "/log.in/", "/auth", "/b?c=/hook", "/%61uth/b", "/aa"]) {
        assert.equal(await post(service, { path, account: null }), "403", path);
      }
    });
  });
}

test("a principal function that throws never passes a request through", async () => {
  const broken = () => assert.fail("no authentication");
  const route = idempotency(client, "shop", broken, { allowAnonymous: true })(() => new Response());
  await assert.rejects(route(request("/")), /no authentication/);
});

test("an exclusion that could match no path is refused", () => {
  for (const exclude of [["login"], [/login/], "/login"]) {
    const make = () => idempotency(new Node().client(), "shop", () => 1, { exclude } as object);
    assert.throws(make, { name: "InvalidArgument", field: "exclude" });
  }
});

test("with hasRouter, the request after a 308 is a first run", async () => {
  for (const hasRouter of [true, false]) {
    const app = idempotency(client, "shop", () => "ada", { hasRouter })((seen) =>
      seen.url.endsWith("/new")
        ? Response.json(leaseOf(seen)?.mayHaveRun)
        : Response.redirect("http://shop/new", 308),
    );
    const key = newAttempt();
    assert.equal((await app(request("/old", key))).status, 308);
    assert.equal(await (await app(request("/new", key))).json(), !hasRouter);
  }
});
