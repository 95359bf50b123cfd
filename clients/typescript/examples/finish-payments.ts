/** Finishes abandoned payments. Run it every few minutes, with the environment of checkout.ts. */

import { Client } from "tenure";

import { checkout, pool } from "./checkout-steps.js";

const client = new Client();
try {
  await checkout.finish(client, "shop");
} finally {
  await Promise.all([client.close(), pool.end()]);
}
