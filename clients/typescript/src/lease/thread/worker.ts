/**
 * The program of the heartbeat thread.
 *
 * The build turns it into the string in `source.ts`, because a bundler would leave a file behind and
 * rewrite a function. The build lists the modules that it may import.
 */

import type { LookupFunction } from "node:net";

import { type Access, Secrets } from "../../call/credential.js";
import type { Message, Setup, Target } from "./protocol.js";

/** Most commands of a batch: the limit of a node. */
const BATCH_COMMANDS = 128;

interface SlotView {
  readonly words: Int32Array;
  readonly doubles: Float64Array;
  readonly name: Buffer;
  /** The latest heartbeat, which may be that of an earlier lease in this slot. */
  beat?: Beat;
}

interface Beat {
  readonly held: SlotView;
  readonly serial: number;
  readonly extend: { scope: string; key: string; token: number; lease_ms: number };
  /** No other heartbeat is sent for its lease before this time. */
  retryAt: number;
}

// Loaded at the start, so that the first heartbeat does not spend its time limit on them.
const http = process.getBuiltinModule("node:http");
const consumers = process.getBuiltinModule("node:stream/consumers");
const dns = process.getBuiltinModule("node:dns");
const threads = process.getBuiltinModule("node:worker_threads");

const { heartbeats, offset, overduePart, slot } = threads.workerData as Setup;
const slots: SlotView[] = [];
const targets = new Map<number, Target & { secrets: Secrets }>();
/** How many sends to each target have failed. This chooses its address. */
const failures = new Map<number, number>();
let timer: NodeJS.Timeout | undefined;
let looksAt = Infinity;
/** The holders count on a look at this time: they do not announce leases that are due after it. */
let requestedAt = 0;

function now(): number {
  return Number(process.hrtime.bigint()) / 1e6 + (offset[0] ?? 0);
}

function lookAt(time: number): void {
  if (time < looksAt) {
    looksAt = time;
    clearTimeout(timer);
    timer = setTimeout(look, Math.max(1, time - now()));
  }
}

function look(): void {
  const [time, due] = [now(), new Map<number, Beat[]>()];
  let next = requestedAt > time ? requestedAt : Infinity;
  for (const held of slots) {
    const { beat, doubles, words } = held;
    const serial = Atomics.load(words, slot.serial);
    if (serial === 0 || time >= (doubles[slot.holdUntil] ?? 0)) {
      continue;
    }
    const [token = 0, leaseMs = 0] = [doubles[slot.token], doubles[slot.leaseMs]];
    const at = Math.max(
      (doubles[slot.sentAt] ?? 0) + leaseMs * overduePart,
      words[slot.renewed] === serial ? (doubles[slot.renewedAt] ?? 0) + leaseMs / heartbeats : 0,
      beat?.serial === serial ? beat.retryAt : 0,
    );
    if (at > time) {
      next = Math.min(next, at);
      continue;
    }
    const [scope = "", key = ""] = held.name.toString("utf8", 0, words[slot.length]).split("\n");
    const id = words[slot.target] ?? 0;
    // Else the slot has got another lease meanwhile, and its holder asks for a look.
    if (Atomics.load(words, slot.serial) === serial) {
      const extend = { scope, key, token, lease_ms: leaseMs };
      held.beat = { held, serial, extend, retryAt: Infinity };
      const beats = due.get(id) ?? [];
      beats.push(held.beat);
      due.set(id, beats);
    }
  }
  looksAt = Infinity;
  lookAt(next);
  due.forEach((beats, id) => void renew(id, beats));
}

async function renew(id: number, beats: readonly Beat[]): Promise<void> {
  const target = targets.get(id);
  const leaseMs = beats.reduce((least, beat) => Math.min(least, beat.extend.lease_ms), Infinity);
  const failed = failures.get(id) ?? 0;
  try {
    const address = target?.addresses[failed % target.addresses.length];
    if (target === undefined || address === undefined) {
      return;
    }
    // A slow node is only given up early if there is another one to try.
    const part = target.addresses.length > 1 ? 1 / 4 : 1 / heartbeats;
    const budgetMs = Math.min(target.sendTimeoutMs, leaseMs * part);
    // The blocked event loop cannot pass a rotated secret on, and heartbeats are rare.
    const access = target.secrets.reload();
    const lookup = rotatedBy(Math.floor(failed / target.addresses.length));
    const ask: Ask = (path, body) => request(access, address + path, budgetMs, lookup, body);
    const status = await ask("/v1/cluster");
    const isOurs =
      status !== undefined &&
      status["cluster_id"] === target.clusterId &&
      (status["incarnation"] ?? null) === target.incarnation;
    if (!isOurs && status?.["code"] !== "permission_denied") {
      throw new Error("no token goes to another cluster");
    }
    for (let start = 0; start < beats.length; start += BATCH_COMMANDS) {
      await extendAll(ask, beats.slice(start, start + BATCH_COMMANDS));
    }
  } catch {
    // The holder tells of a loss when its event loop runs again.
    failures.set(id, failed + 1);
  } finally {
    const retryAt = now() + Math.min(Math.max(5, leaseMs / 20), 500);
    beats.forEach((beat) => (beat.retryAt = retryAt));
    lookAt(retryAt);
  }
}

/** Gives the JSON of the response, or undefined if the request was too large for a gateway. */
type Ask = (path: string, body?: string) => Promise<Record<string, unknown> | undefined>;

async function extendAll(ask: Ask, beats: readonly Beat[]): Promise<void> {
  const batch = beats.filter(
    ({ held, serial }) => Atomics.load(held.words, slot.serial) === serial,
  );
  if (batch.length === 0) {
    return;
  }
  const sentAt = now();
  const commands = batch.map(({ extend }) => ({ extend }));
  const answer = await ask("/v1/batch", JSON.stringify({ commands }));
  if (answer === undefined && batch.length > 1) {
    await extendAll(ask, batch.slice(0, batch.length >> 1));
    await extendAll(ask, batch.slice(batch.length >> 1));
    return;
  }
  const results = answer?.["results"] as { body: { outcome: string } }[];
  batch.forEach(({ held, serial }, place) => {
    if (results[place]?.body.outcome === "extended" && held.beat?.serial === serial) {
      held.doubles[slot.renewedAt] = sentAt;
      Atomics.store(held.words, slot.renewed, serial);
    }
  });
}

/** A frozen node still accepts connections, so each failure begins with another address of a name. */
function rotatedBy(turns: number): LookupFunction {
  return (host, options, done) => {
    dns.lookup(host, { ...options, all: true }, (error, found) => {
      if (error !== null) {
        done(error, []);
        return;
      }
      found.push(...found.splice(0, turns % found.length));
      done(null, options.all === true ? found : (found[0]?.address ?? ""), found[0]?.family);
    });
  };
}

function request(
  { ca, credential }: Access,
  url: string,
  budgetMs: number,
  lookup: LookupFunction,
  body?: string,
): ReturnType<Ask> {
  const client = url.startsWith("https:") ? process.getBuiltinModule("node:https") : http;
  const options = {
    method: body === undefined ? "GET" : "POST",
    headers: {
      "content-type": "application/json",
      ...(credential !== undefined && { authorization: `Bearer ${credential}` }),
    },
    lookup,
    signal: AbortSignal.timeout(Math.ceil(budgetMs)),
    ...(ca !== undefined && { ca }),
  };
  return new Promise((resolve, reject) => {
    const sent = client.request(url, options, (response) => {
      if (response.statusCode === 413) {
        response.resume();
        resolve(undefined);
      } else {
        resolve(consumers.json(response) as ReturnType<Ask>);
      }
    });
    sent.on("error", reject).end(body);
  });
}

threads.parentPort?.on("message", (message: Message) => {
  if ("page" in message) {
    for (let start = 0; start < message.page.byteLength; start += slot.bytes) {
      slots.push({
        words: new Int32Array(message.page, start, slot.name / 4),
        doubles: new Float64Array(message.page, start, slot.name / 8),
        name: Buffer.from(message.page, start + slot.name, slot.bytes - slot.name),
      });
    }
    lookAt(0);
  } else if ("target" in message) {
    targets.set(message.id, { ...message.target, secrets: new Secrets(message.target.access) });
  } else {
    requestedAt = message.lookAt;
    lookAt(requestedAt);
  }
});
threads.parentPort?.postMessage("ready");
