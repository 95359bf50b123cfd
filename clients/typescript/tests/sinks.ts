/**
 * The services that the README's examples call. They keep their effects in a file or in PostgreSQL,
 * and fail or die as the test wants it. `docs.test.ts` puts this file before the examples.
 */

import assert from "node:assert/strict";
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";

import pg from "pg";

interface Effects {
  payments: string[];
  mails: string[];
  offset: number;
  dead?: number[];
}

const { FATE, FILE = "", LIVES = "1" } = process.env;
/** After how many effects a process dies. */
let lives = Number(LIVES);

async function effect<T>(change: (effects: Effects) => T | Promise<T>): Promise<T> {
  if (FATE === "fails") {
    throw new Error("the sink is down");
  }
  const none: Effects = { payments: [], mails: [], offset: 0 };
  const effects = existsSync(FILE) ? (JSON.parse(readFileSync(FILE, "utf8")) as Effects) : none;
  const before = JSON.stringify(effects);
  const result = await change(effects);
  if (JSON.stringify(effects) !== before) {
    writeFileSync(`${FILE}.new`, JSON.stringify(effects));
    renameSync(`${FILE}.new`, FILE);
    if (FATE === "dies" && --lives === 0) {
      // The effect has happened, and its result is not recorded.
      process.kill(process.pid, "SIGKILL");
      await new Promise(() => undefined);
    }
  }
  return result;
}

export const provider = {
  charges: () => effect(({ payments }) => [...payments]),
  charge: (order: string, options: { idempotencyKey?: string; signal?: AbortSignal }) =>
    effect(({ payments }) => {
      const { idempotencyKey } = options;
      if (idempotencyKey === undefined || !payments.includes(idempotencyKey)) {
        payments.push(idempotencyKey ?? order);
      }
      return "charged";
    }),
};

export const pool = new pg.Pool({
  allowExitOnIdle: true,
  onConnect: () => {
    assert.notEqual(FATE, "fails", "the sink is down");
  },
});
if (FATE === "dies") {
  // The transaction has committed, and its result is not recorded.
  pool.on("release", () => process.kill(process.pid, "SIGKILL"));
}

export const mailbox = {
  sent: () => effect(({ mails }) => [...mails]),
  send: (order: string) =>
    effect(({ mails }) => {
      mails.push(order);
      return "sent";
    }),
};

export const accountOf = (request: IncomingMessage) => request.headers["x-account"]?.toString();

interface Message {
  readonly id: string;
  readonly body: string;
  readonly offset: number;
}

/** A partition. By default it has 30 messages, in which each of 12 orders comes several times. */
const MESSAGES = (
  process.env["MESSAGES"]?.split(",") ??
  Array.from({ length: 30 }, (_, place) => `order-${String(place % 12)}`)
).map((text, offset): Message => ({ id: text.replace(/=.*/, ""), body: text, offset }));

/** As in Kafka, a poll goes on after the last poll, whatever was committed. */
let position: number | undefined;
let done: number | undefined;

export const topic = {
  poll: () =>
    effect(({ offset }) => {
      const messages = MESSAGES.slice((position ??= offset), position + 16);
      position += messages.length;
      return messages;
    }),
  seek: (offset: number) => (position = offset),
  markDone: ({ offset }: Message) => (done = offset + 1),
  commit: () => effect((effects) => (effects.offset = done ?? effects.offset)),
  deadLetter: ({ offset }: Message) => effect((effects) => (effects.dead ??= []).push(offset)),
};
