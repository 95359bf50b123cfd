// A BullMQ worker that packs each order once.
// `orders.mjs` is your code. docs/use/queues.md explains the call.
//
// It defers a job with `moveToDelayed`, which counts no attempt. BullMQ retries your own errors
// only if the producer sets `attempts`.
import { DelayedError, UnrecoverableError, Worker } from "bullmq";
import { Client, FingerprintMismatch, RetryLater } from "tenure";
import { pack } from "./orders.mjs";

const client = new Client();

async function handle(job, token) {
  try {
    const action = (lease) => pack(job.data, lease);
    await client.consume("packing", job.data.id, action, { waitMs: 5000 });
  } catch (error) {
    if (error instanceof FingerprintMismatch) throw new UnrecoverableError(error.message);
    if (!(error instanceof RetryLater)) throw error;
    await job.moveToDelayed(Date.now() + error.delayMs, token);
    throw new DelayedError();
  }
}

const worker = new Worker("orders", handle, { connection: { url: "redis://localhost:6379" } });
process.once("SIGTERM", async () => {
  await worker.close();
  await client.close();
  process.exit();
});
