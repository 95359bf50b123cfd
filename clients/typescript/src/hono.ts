/**
 * `Idempotency-Key` for Hono: a request runs once, and its retries get the same response.
 *
 *     app.use("/payments", idempotency(client, "payments", (c) => c.get("account")));
 *
 * The package's README says what is covered, and what each answer means.
 */

import type { Client } from "./client.js";
import { Gate, type IdempotencyOptions, type MaybePrincipal, Running } from "./idempotency/gate.js";
import { problem } from "./idempotency/problem.js";
import type { Head, Reply } from "./idempotency/stored.js";
import type { Lease } from "./lease.js";

export type { IdempotencyOptions, MaybePrincipal };

/** The part of Hono's context that this middleware uses. */
export interface HonoContext {
  readonly req: { raw: Request; arrayBuffer(): Promise<ArrayBuffer> };
  get res(): Response;
  set res(response: Response | undefined);
}

/** The middleware of {@link idempotency}. */
export interface HonoIdempotency<C> {
  (context: C, next: () => Promise<void>): Promise<Response | undefined>;
  /** Starts no more handlers. Resolves when all running ones have ended and are recorded. */
  drain(): Promise<void>;
  /** The name of the record of a principal's key. */
  nameOf(principal: string, key: string): Promise<{ scope: string; key: string }>;
}

/** What is recorded of a response, and what its client gets. */
interface Answer {
  readonly stored: Parameters<Running["record"]>[0];
  readonly sent: Response;
}

/** The statuses that allow no body. */
const BODILESS = [204, 205, 304];

const leases = new WeakMap<object, Lease>();

/** The lease of the request that a handler runs for: its token, and whether it may have run before. */
export function leaseOf(context: HonoContext): Lease | undefined {
  return leases.get(context);
}

/**
 * Makes the middleware. `service` is the name of the service, which becomes part of the records'
 * scopes. `principal` gives the sender of a request. It must use what an earlier authentication has
 * left in the context, and not what every client can write.
 */
export function idempotency<C extends HonoContext>(
  client: Client,
  service: string,
  principal: (context: C) => MaybePrincipal | Promise<MaybePrincipal>,
  options: IdempotencyOptions = {},
): HonoIdempotency<C> {
  const gate = new Gate(client, service, options);
  const run = async (context: C, next: () => Promise<void>): Promise<Response | undefined> => {
    const { headers, method, signal, url } = context.req.raw;
    const key = headers.get("idempotency-key");
    const { pathname, search } = new URL(url);
    const admitted = await gate.admit({
      method,
      target: pathname + search,
      keys: key === null ? [] : [key],
      principal: () => principal(context),
      read: (limit) => readRequest(context, limit),
      gone: signal,
    });
    if (admitted === "pass") {
      await next();
      return undefined;
    }
    if (!(admitted instanceof Running)) {
      return toResponse(admitted);
    }
    leases.set(context, admitted.lease);
    return conclude(gate, admitted, context, next);
  };
  return Object.assign(run, {
    drain: () => gate.drain(),
    nameOf: (account: string, key: string) => gate.nameOf(account, key),
  });
}

async function conclude(
  gate: Gate,
  running: Running,
  context: HonoContext,
  next: () => Promise<void>,
): Promise<Response | undefined> {
  const isLost = new Promise<"lost">((resolve) => {
    running.whenTaken(() => {
      resolve("lost");
    });
  });
  const handled = handle(gate, context, next);
  let answer: Awaited<typeof handled> | "lost";
  try {
    answer = await Promise.race([handled, isLost]);
  } catch (error) {
    await running.release();
    throw error;
  }
  if (answer === "lost") {
    handled.catch(() => undefined);
    return toResponse(running.lost());
  }
  if (answer === "released") {
    await running.release();
    return undefined;
  }
  const marks = await running.record(answer.stored);
  const response = answer.sent;
  marks.forEach(([name, value]) => {
    response.headers.set(name, value);
  });
  // Hono would merge the header fields of both.
  context.res = undefined;
  context.res = response;
  return undefined;
}

/** Runs the handler, and reads its response up to the limit. */
async function handle(
  gate: Gate,
  context: HonoContext,
  next: () => Promise<void>,
): Promise<"released" | Answer> {
  await next();
  const response = context.res;
  const { status } = response;
  if (!gate.stores(status)) {
    return "released";
  }
  // The handler has had its effect. From here on, an error must not release the record.
  return readResponse(response, gate.responseLimit).catch(() => broken(status));
}

function broken(status: number): Answer {
  return {
    stored: { status, fields: [], notKept: "body-broken" },
    sent: toResponse(problem("response_broken")),
  };
}

async function readResponse(response: Response, limit: number): Promise<Answer> {
  const { headers, status } = response;
  const head: Head = { status, fields: [...headers] };
  if (BODILESS.includes(status) || response.body === null) {
    return { stored: { ...head, body: new Uint8Array() }, sent: new Response(null, response) };
  }
  const reader = response.body.getReader();
  const read = await readStream(reader, limit);
  if (read === "broken") {
    return broken(status);
  }
  const { bytes, isWhole } = read;
  return isWhole
    ? { stored: { ...head, body: bytes }, sent: new Response(bytes, response) }
    : {
        stored: { ...head, notKept: "body-too-large" },
        sent: new Response(rejoin(bytes, reader), response),
      };
}

type Reader = ReadableStreamDefaultReader<Uint8Array>;

/** Reads a stream to its end, or until it is over the limit. */
async function readStream(
  reader: Reader,
  limit: number,
): Promise<"broken" | { bytes: Uint8Array<ArrayBuffer>; isWhole: boolean }> {
  const chunks: Uint8Array[] = [];
  let [size, isWhole] = [0, false];
  try {
    while (size <= limit && !isWhole) {
      const part = await reader.read();
      isWhole = part.done;
      if (!part.done) {
        chunks.push(part.value);
        size += part.value.length;
      }
    }
  } catch {
    return "broken";
  }
  const bytes = new Uint8Array(size);
  let place = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, place);
    place += chunk.length;
  }
  return { bytes, isWhole };
}

/** A body of what was read, and of the rest. */
function rejoin(read: Uint8Array, rest: Reader): ReadableStream<Uint8Array> {
  return new ReadableStream<Uint8Array>({
    start: (controller) => {
      controller.enqueue(read);
    },
    pull: async (controller) => {
      const part = await rest.read();
      if (part.done) {
        controller.close();
      } else {
        controller.enqueue(part.value);
      }
    },
    cancel: (reason) => rest.cancel(reason),
  });
}

/** Reads the body of a request, and puts it back for the handler. */
async function readRequest(
  { req }: HonoContext,
  limit: number,
): Promise<Uint8Array | "too large" | "broken"> {
  const { raw } = req;
  if (Number(raw.headers.get("content-length")) > limit) {
    return "too large";
  }
  if (raw.bodyUsed) {
    // An earlier middleware has read it, and Hono has kept it.
    return new Uint8Array(await req.arrayBuffer());
  }
  if (raw.body === null) {
    return new Uint8Array();
  }
  const reader = raw.body.getReader();
  const read = await readStream(reader, limit);
  if (read === "broken") {
    return read;
  }
  if (!read.isWhole) {
    void reader.cancel().catch(() => undefined);
    return "too large";
  }
  req.raw = new Request(raw, { body: read.bytes });
  return read.bytes;
}

function toResponse({ body, fields, status }: Reply): Response {
  const headers = new Headers();
  fields.forEach(([name, value]) => {
    headers.append(name, value);
  });
  const hasBody = !BODILESS.includes(status);
  return new Response(hasBody ? new Uint8Array(body) : null, { status, headers });
}
