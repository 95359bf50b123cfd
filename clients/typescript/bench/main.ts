/**
 * Measures this client on three nodes: its throughput, and results of every size.
 *
 *     TENURE_BIN=…/tenure npm run --silent bench       # needs redis-server on the PATH
 *     npm run --silent bench -- --only results --kinds rows,text,bytes,nested
 */

import assert from "node:assert/strict";
import { parseArgs } from "node:util";

import { Client } from "../src/index.js";
import { Dev } from "../tests/dev.js";
import { reportResults } from "./results.js";
import { reportThroughput } from "./throughput.js";

const { kinds, only } = parseArgs({
  options: { only: { type: "string" }, kinds: { type: "string", default: "rows,text,bytes" } },
}).values;
assert([undefined, "throughput", "results"].includes(only), "--only takes throughput or results");

await using dev = await Dev.start(3);
const { leader, nodes } = dev.ready;
const client = new Client(nodes.map(({ http }) => http));
if (only !== "results") {
  await reportThroughput(client);
  console.log();
}
if (only !== "throughput") {
  await reportResults(client, nodes.find(({ id }) => id === leader)?.http ?? "", kinds.split(","));
}
