/** Tests results that exceed the cluster's maximum result size. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, NoResult } from "../src/index.js";
import { Dev } from "./dev.js";

test("an oversized result is logged and not kept", async () => {
  process.env["TENURE_MAX_RESULT_SIZE"] = "s=4KiB";
  await using dev = await Dev.start(1);
  const warnings: string[] = [];
  const log = { info: () => undefined, warn: (message: string) => void warnings.push(message) };
  const endpoints = dev.ready.nodes.map((node) => node.http);
  await using client = new Client(endpoints, { log });
  await client.once("s", "small", () => "x");
  assert.equal(warnings.length, 0);
  await client.once("s", "large", () => "x".repeat(5000));
  assert.match(warnings.join(), /^s: the result exceeds .*"limit":4096/);
  await assert.rejects(
    client.once("s", "large", () => "again"),
    (error) => error instanceof NoResult && error.notKept,
  );
});
