/** The README's recipe for Next.js. At SIGTERM, Next.js exits once the promises of `after` have settled. */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";

import { latch } from "./conditions.js";
import { Node, endingAt } from "./scripted.js";

const blocks = [...readFileSync("README.md", "utf8").matchAll(/```js\n(.*?)```/gs)];
const recipe = (blocks.find(([block]) => block.includes("next/server"))?.[1] ?? assert.fail())
  .replace('import { after } from "next/server";', "")
  .replace("tenure/fetch", "../src/fetch.js");
const file = new URL("next-route.js", import.meta.url);
writeFileSync(file, `const { accountOf, after, client, pay } = globalThis.route;\n${recipe}`);

test("a shutdown waits until the response for a disconnected client is stored", async () => {
  const [node, begun, paid, tasks] = [new Node(), latch(), latch(), [] as Promise<unknown>[]];
  const client = node.client();
  const pay = () => (begun.open(), paid.opened.then(() => new Response("paid")));
  const after = (task: Promise<unknown>) => tasks.push(task);
  Object.assign(globalThis, { route: { accountOf: () => "ada", after, client, pay } });
  const { POST } = (await import(file.href)) as { POST: (request: Request) => unknown };

  const gone = new AbortController();
  const headers = { "idempotency-key": "k" };
  POST(new Request("http://shop/", { method: "POST", headers, signal: gone.signal }));
  await begun.opened;
  gone.abort();
  const atExit = Promise.all(tasks).then(() => endingAt(node));
  paid.open();
  assert.equal(await atExit, "complete");
});
