/** The step `serve`: the same application on each framework. */

import { once } from "node:events";
import { createReadStream, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type IncomingMessage, type Server, createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";

import fastifyCompress from "@fastify/compress";
import { getRequestListener } from "@hono/node-server";
import compression from "compression";
import express from "express";
import fastify from "fastify";
import { type Context, Hono } from "hono";
import { compress } from "hono/compress";
import { streamText } from "hono/streaming";
import type { Client, Lease } from "tenure";
import * as forExpress from "tenure/express";
import * as forFastify from "tenure/fastify";
import * as forHono from "tenure/hono";

import { type Gates, type Step, peek } from "./protocol.js";

/** The fields of a request that the outer middleware copies, and their names in the response. */
const COPIED = [
  ["x-request-id", "x-request-id"],
  ["origin", "access-control-allow-origin"],
] as const;

type Field<R> = (request: R, name: string) => string | undefined;

/** What the handler answers. */
interface Answer {
  readonly status: number;
  readonly headers: [string, string][];
  readonly chunks: Buffer[];
  /** The body, if it is to be sent as a file or with the framework's helper for streams. */
  readonly file?: string;
  readonly stream?: AsyncIterable<Buffer>;
}

function fileOf(chunks: Buffer[]): string {
  const folder = mkdtempSync(join(tmpdir(), "tenure-driver-"));
  process.setMaxListeners(0).once("exit", () => {
    rmSync(folder, { recursive: true });
  });
  writeFileSync(join(folder, "body.txt"), Buffer.concat(chunks));
  return join(folder, "body.txt");
}

type Handle = (method: string, target: string, body: Uint8Array, lease?: Lease) => Promise<Answer>;
type Start = (client: Client, step: Step, handle: Handle) => Promise<[Server, () => Promise<void>]>;

/** The arguments of `idempotency` after the client. */
function settings<R>(step: Step, field: Field<R>) {
  const hook = <F>(name: string, on: F): F | undefined => {
    const fail = () => {
      throw new Error(`the hook ${name} is told to throw`);
    };
    const mode = step.hooks?.[name];
    return mode && (mode === "on" ? on : (fail as F));
  };
  const text = ({ body }: forExpress.HandlerResponse) => Buffer.from(body).toString("latin1");
  const options = {
    leaseMs: step.lease_ms,
    waitMs: step.wait_ms,
    onError: step.on_error,
    returnEarly: step.return_early,
    runningLimit: step.running_limit,
    store: hook(
      "store",
      (response: forExpress.HandlerResponse) => !text(response).includes("again"),
    ),
    strip: hook("strip", (response: forExpress.HandlerResponse) => {
      response.headers.delete("x-secret");
      response.body = Buffer.from(text(response).replaceAll("secret", "******"), "latin1");
    }),
    refusal: hook("refusal", ({ code }: forExpress.Problem) => ({
      type: "application/json",
      body: JSON.stringify({ refused: code }),
    })),
    fingerprint: hook("fingerprint", (request: R) => field(request, "x-fingerprint") ?? ""),
  } as forExpress.IdempotencyOptions<R>;
  const principal = (request: R) => JSON.parse(field(request, "x-principal") ?? "null") as string;
  return [step.service, principal, options] as const;
}

const fieldOf: Field<IncomingMessage> = ({ headers }, name) => headers[name]?.toString();

function byName(headers: Answer["headers"]): [string, string | string[]][] {
  const all = new Map<string, string | string[]>();
  for (const [name, value] of headers) {
    const before = all.get(name.toLowerCase());
    all.set(name.toLowerCase(), before === undefined ? value : [before, value].flat());
  }
  return [...all];
}

const startExpress: Start = async (client, step, handle) => {
  const layer = forExpress.idempotency(client, ...settings(step, fieldOf));
  const app = express().set("env", "test");
  app.use((request, response, next) => {
    for (const [from, to] of COPIED.filter(([name]) => name in request.headers)) {
      response.setHeader(to, String(request.headers[from]));
    }
    next();
  });
  if (step.compress === true) {
    app.use(compression());
  }
  if (step.bare !== true) {
    app.use(layer);
  }
  app.use(express.raw({ type: () => true, limit: "16mb" }));
  app.use(async (request, response) => {
    const body = (request.body ?? Buffer.alloc(0)) as Buffer;
    const lease = forExpress.leaseOf(request);
    const { chunks, file, headers, status, stream } = await handle(
      request.method,
      request.url,
      body,
      lease,
    );
    response.status(status);
    byName(headers).forEach(([name, value]) => response.setHeader(name, value));
    if (file !== undefined) {
      response.sendFile(file, { dotfiles: "allow" });
    } else if (stream !== undefined) {
      await pipeline(stream, response);
    } else if (chunks.length > 1) {
      Readable.from(chunks).pipe(response);
    } else {
      response.end(chunks[0]);
    }
  });
  return [createServer(app as never), () => layer.drain()];
};

const startFastify: Start = async (client, step, handle) => {
  const field: Field<forFastify.FastifyRequest> = ({ raw }, name) => fieldOf(raw, name);
  const layer = forFastify.idempotency(client, ...settings(step, field));
  const app = fastify({ bodyLimit: 16 << 20 });
  app.removeAllContentTypeParsers();
  app.addContentTypeParser("*", { parseAs: "buffer" }, (_, body, done) => {
    done(null, body);
  });
  app.addHook("onRequest", async (request, reply) => {
    for (const [from, to] of COPIED.filter(([name]) => name in request.headers)) {
      reply.header(to, request.headers[from]);
    }
  });
  if (step.compress === true) {
    await app.register(fastifyCompress);
  }
  if (step.bare !== true) {
    app.addHook("preParsing", layer);
  }
  app.all("*", async (request, reply) => {
    const body = (request.body ?? Buffer.alloc(0)) as Buffer;
    const lease = forFastify.leaseOf(request);
    const { chunks, file, headers, status, stream } = await handle(
      request.method,
      request.url,
      body,
      lease,
    );
    reply.code(status).headers(Object.fromEntries(byName(headers)));
    if (file !== undefined) {
      return reply.send(createReadStream(file));
    }
    return reply.send(stream || chunks.length > 1 ? Readable.from(stream ?? chunks) : chunks[0]);
  });
  await app.ready();
  return [app.server, () => layer.drain()];
};

const startHono: Start = async (client, step, handle) => {
  const field: Field<Context> = (context, name) => context.req.header(name);
  const layer = forHono.idempotency(client, ...settings(step, field));
  const app = new Hono();
  app.use(async (context, next) => {
    for (const [from, to] of COPIED) {
      const value = context.req.header(from);
      if (value !== undefined) {
        context.res.headers.set(to, value);
      }
    }
    await next();
  });
  if (step.compress === true) {
    app.use(compress());
  }
  if (step.bare !== true) {
    app.use(layer);
  }
  app.all("*", async (context) => {
    const { pathname, search } = new URL(context.req.url);
    const sent = new Uint8Array(await context.req.arrayBuffer());
    const lease = forHono.leaseOf(context);
    const answer = await handle(context.req.method, pathname + search, sent, lease);
    const { chunks, file, headers, status, stream } = answer;
    if (file !== undefined) {
      return new Response(ReadableStream.from(createReadStream(file)), { status, headers });
    }
    if (stream !== undefined) {
      context.status(status as 200);
      headers.forEach(([name, value]) => {
        context.header(name, value);
      });
      return streamText(
        context,
        async (sink) => {
          for await (const chunk of stream) {
            context.req.raw.signal.throwIfAborted();
            await sink.write(chunk);
          }
        },
        async (error) => {
          forHono.failResponse(context, error);
        },
      );
    }
    const body = chunks.length > 1 ? ReadableStream.from(chunks) : (chunks[0] ?? null);
    return new Response(body, { status, headers });
  });
  app.onError((error, context) => context.text(error.message, 500));
  const listener = getRequestListener(app.fetch, { overrideGlobalObjects: false });
  return [createServer((...given) => void listener(...given)), () => layer.drain()];
};

const FRAMEWORKS = { express: startExpress, fastify: startFastify, hono: startHono };

/** Starts a server. `stop` drains it first. */
export async function serve(
  client: Client,
  gates: Gates,
  step: Step,
): Promise<{ port: number; stop: () => Promise<void> }> {
  const handle: Handle = async (method, target, bytes, lease) => {
    const body = Buffer.from(bytes).toString("base64");
    const report = { method, target, body, may_have_run: lease !== undefined && peek(lease) };
    const open = await gates.pass(step, report, lease ? [lease] : []);
    const { headers = [], send, status = 200 } = open;
    const chunks = (open.chunks ?? []).map((chunk) => Buffer.from(chunk, "base64"));
    async function* stream() {
      yield* chunks.slice(0, 1);
      await gates.pass(step, { in: "stream" }, []);
      yield* chunks.slice(1);
    }
    return {
      status,
      headers,
      chunks,
      ...(send === "file" && { file: fileOf(chunks) }),
      ...(send === "stream" && { stream: stream() }),
    };
  };
  const [server, drain] = await FRAMEWORKS[step.framework](client, step, handle);
  await once(server.listen(0, "127.0.0.1"), "listening");
  const stop = async () => {
    await drain();
    server.close();
  };
  return { port: (server.address() as AddressInfo).port, stop };
}
