/** The same service on each framework, and a client that sends any request. */

import { once } from "node:events";
import {
  type IncomingHttpHeaders,
  type IncomingMessage,
  type Server,
  createServer,
  request as httpRequest,
} from "node:http";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";

import { serve } from "@hono/node-server";
import express, { type Request } from "express";
import fastify from "fastify";
import { Hono } from "hono";

import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import * as forHono from "../src/hono.js";
import type { Client, Lease } from "../src/index.js";

/** What a handler answers. */
export interface Handled {
  readonly status: number;
  readonly headers?: readonly (readonly [string, string])[];
  /** A text, or the parts of a stream. An error breaks it off. */
  readonly body: string | Buffer | Iterable<string | Error> | AsyncIterable<string>;
}

/** A request, as a handler sees it. */
export interface Seen {
  readonly method: string;
  readonly path: string;
  readonly body: string;
  readonly lease: Lease | undefined;
  /** The framework's request, or its context. */
  readonly request: object;
}

export type Handler = (seen: Seen) => Handled | Promise<Handled>;

/** A service on loopback. */
export interface Service {
  readonly port: number;
  drain(): Promise<void>;
  nameOf(principal: string, key: string): Promise<{ scope: string; key: string }>;
  close(): Promise<void>;
}

type Start = (
  client: Client,
  handler: Handler,
  options?: forExpress.IdempotencyOptions,
  service?: string,
) => Promise<Service>;

/** The account for which the principal function returns `ANONYMOUS`. */
export const NOBODY = "explicitly anonymous";

const principal = (name?: string | null) => (name === NOBODY ? forExpress.ANONYMOUS : name);
const account = (request: IncomingMessage) => principal(request.headers["x-account"]?.toString());

const isWhole = (body: unknown): body is string | Buffer =>
  typeof body === "string" || body instanceof Buffer;

function stream(parts: Iterable<string | Error> | AsyncIterable<string>): Readable {
  return Readable.from(
    (async function* () {
      for await (const part of parts) {
        if (part instanceof Error) {
          throw part;
        }
        yield Buffer.from(part);
      }
    })(),
  );
}

async function running(
  server: Server,
  { drain, nameOf }: Pick<Service, "drain" | "nameOf">,
): Promise<Service> {
  if (!server.listening) {
    await once(server, "listening");
  }
  const close = async () => {
    server.closeAllConnections();
    server.close();
    await once(server, "close");
  };
  return { port: (server.address() as AddressInfo).port, drain, nameOf, close };
}

const startExpress: Start = async (client, handler, options, service = "payments") => {
  const sender = (request: Request) => account(request);
  const layer = forExpress.idempotency(client, service, sender, options);
  const app = express();
  app.set("etag", false).set("env", "test");
  app.use(layer);
  app.use(express.text({ type: () => true, limit: "2mb" }));
  app.use(async (request, response) => {
    const { method, originalUrl: path } = request;
    const body = typeof request.body === "string" ? request.body : "";
    const handled = await handler({
      method,
      path,
      body,
      request,
      lease: forExpress.leaseOf(request),
    });
    response.status(handled.status);
    handled.headers?.forEach(([name, value]) => response.setHeader(name, value));
    if (isWhole(handled.body)) {
      response.end(handled.body);
    } else {
      stream(handled.body)
        .on("error", (error) => response.destroy(error))
        .pipe(response);
    }
  });
  return running(createServer(app as never).listen(0, "127.0.0.1"), layer);
};

const startFastify: Start = async (client, handler, options, service = "payments") => {
  const layer = forFastify.idempotency(client, service, ({ raw }) => account(raw), options);
  const app = fastify();
  app.removeAllContentTypeParsers();
  app.addContentTypeParser("*", { parseAs: "string" }, (_, body, done) => {
    done(null, body);
  });
  app.addHook("preParsing", layer);
  app.route({
    method: ["POST", "PUT", "PATCH"],
    url: "*",
    handler: async (request, reply) => {
      const { method, url: path } = request;
      const body = typeof request.body === "string" ? request.body : "";
      const handled = await handler({
        method,
        path,
        body,
        request,
        lease: forFastify.leaseOf(request),
      });
      reply.code(handled.status);
      reply.headers(Object.fromEntries(handled.headers ?? []));
      return reply.send(isWhole(handled.body) ? handled.body : stream(handled.body));
    },
  });
  await app.listen({ port: 0, host: "127.0.0.1" });
  return running(app.server, layer);
};

const startHono: Start = async (client, handler, options, service = "payments") => {
  const app = new Hono();
  const layer = forHono.idempotency(
    client,
    service,
    (c) => principal(c.req.raw.headers.get("x-account")),
    options,
  );
  app.use(layer);
  app.all("*", async (c) => {
    const { pathname, search } = new URL(c.req.url);
    const seen = { method: c.req.method, path: pathname + search, body: await c.req.text() };
    const handled = await handler({ ...seen, request: c, lease: forHono.leaseOf(c) });
    const body = isWhole(handled.body)
      ? handled.body
      : (Readable.toWeb(stream(handled.body)) as ReadableStream);
    const headers = (handled.headers ?? []).map(([name, value]): [string, string] => [name, value]);
    return new Response(handled.status === 204 ? null : body, { status: handled.status, headers });
  });
  app.onError((error, c) => c.text(error.message, 500));
  const fetch = async (request: globalThis.Request) => app.fetch(request);
  return running(serve({ fetch, port: 0, hostname: "127.0.0.1" }) as Server, layer);
};

export const FRAMEWORKS = { express: startExpress, fastify: startFastify, hono: startHono };

/** A request of a client. */
export interface Asked {
  readonly method?: string;
  readonly path?: string;
  readonly keys?: readonly string[];
  readonly account?: string | null;
  readonly headers?: readonly (readonly [string, string])[];
  readonly body?: string;
  readonly signal?: AbortSignal;
}

export interface Answered {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
  readonly bytes: Buffer;
}

/** Sends a request. By default it is always the same one, with the same key. */
export async function ask(service: Pick<Service, "port">, asked: Asked = {}): Promise<Answered> {
  const { account = "ada", body = "500", keys = ['"k"'], method = "POST" } = asked;
  const request = httpRequest({
    method,
    port: service.port,
    host: "127.0.0.1",
    path: asked.path ?? "/payments",
    agent: false,
    headers: {
      ...(account === null ? {} : { "x-account": account }),
      ...(keys.length === 0 ? {} : { "idempotency-key": [...keys] }),
      "content-type": "text/plain",
      "content-length": Buffer.byteLength(body),
      ...Object.fromEntries(asked.headers ?? []),
    },
    ...(asked.signal === undefined ? {} : { signal: asked.signal }),
  });
  request.end(body);
  const [response] = (await once(request, "response")) as [IncomingMessage];
  const chunks: Buffer[] = [];
  for await (const chunk of response) {
    chunks.push(chunk as Buffer);
  }
  const { headers, statusCode = 0 } = response;
  const bytes = Buffer.concat(chunks);
  return { status: statusCode, headers, body: bytes.toString(), bytes };
}
