// A Kafka consumer that packs each order once.
// `orders.mjs` is your code. docs/use/queues.md explains the call.
//
// Kafka has no retry limit, so a message goes to the topic orders-dead after three failures. Create
// that topic and orders first. Only the message's key and value are copied, so add its headers if
// you need them. After a consumer is killed, Kafka reassigns its partitions when the session
// timeout has passed. kafkajs sends no heartbeats during a call, so raise `sessionTimeout` above
// your longest call.
import { setTimeout } from "node:timers/promises";
import { Kafka } from "kafkajs";
import { Client, FingerprintMismatch, RetryLater } from "tenure";
import { pack, parse } from "./orders.mjs";

const client = new Client();
const kafka = new Kafka({ brokers: ["localhost:9092"] });
const producer = kafka.producer();
const consumer = kafka.consumer({ groupId: "packers", sessionTimeout: 60_000 });
let stopping = false;

async function eachMessage({ message: { key, value }, heartbeat }) {
  for (let failures = 0; failures < 3; await heartbeat()) {
    try {
      const order = await parse(value);
      const action = (lease) => pack(order, lease);
      await client.consume("packing", order.id, action, { waitMs: 5000 });
      return;
    } catch (error) {
      if (stopping) throw error;
      if (error instanceof FingerprintMismatch) break;
      if (error instanceof RetryLater) continue;
      console.error(error);
      failures++;
      await setTimeout(1000);
    }
  }
  await producer.send({ topic: "orders-dead", messages: [{ key, value }] });
}

process.once("SIGTERM", async () => {
  stopping = true;
  await consumer.disconnect();
  await client.close();
  process.exit();
});
await producer.connect();
await consumer.subscribe({ topic: "orders", fromBeginning: true });
await consumer.run({ eachMessage });
