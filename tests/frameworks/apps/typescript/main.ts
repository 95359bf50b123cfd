/** `node build/main.js express|fastify|outage` */

import { Client } from "tenure";

import type { Start } from "./shop.js";

const name = process.argv[2] ?? "";
if (!["express", "fastify", "outage"].includes(name)) {
  throw new Error("usage: main.js express|fastify|outage");
}
const { start } = (await import(`./${name}.js`)) as { start: Start };
const terminated = new Promise((resolve) => process.once("SIGTERM", resolve));
const behindRelay = { followLeader: false, timeoutMs: Number(process.env["CLIENT_TIMEOUT_MS"]) };
const client = new Client(undefined, name === "outage" ? behindRelay : {});
const stop = await start(client, Number(process.env["PORT"]));
await terminated;
await stop();
await client.close();
