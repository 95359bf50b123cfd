import { createReadStream } from "node:fs";
import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";

import fastify, { type FastifyReply, type FastifyRequest } from "fastify";
import { idempotency, leaseOf } from "tenure/fastify";

import { FILE, LARGE, type Start, awaitGo, failure, haveEffect, parts, version } from "./shop.js";

type Request = FastifyRequest<{ Querystring: { code?: string; after?: string } }>;
type Handler = (request: Request, reply: FastifyReply) => unknown;

const json: Handler = ({ body }, reply) =>
  reply.code(201).header("location", "/orders/7").send({ version, order: body });

const HANDLERS: Record<string, Handler> = {
  json,
  status: ({ query: { after, code } }, reply) =>
    reply
      .code(Number(code))
      .headers(after === undefined ? {} : { "retry-after": after })
      .send({}),
  redirect: (_, reply) => reply.redirect("/orders/7", 303),
  empty: (_, reply) => reply.code(204).send(),
  file: () => createReadStream(FILE),
  large: () => LARGE,
  stream: () => Readable.from(parts("a", "b", "c")),
  broken: () => Readable.from(parts("a", failure())),
  slow: async (request, reply) => {
    await awaitGo(request);
    return json(request, reply);
  },
  error: ({ query }) => failure(Number(query.code)),
  throw: () => {
    throw failure();
  },
  twice: async (request, reply) => {
    json(request, reply);
    await setImmediate();
    reply.send("ok");
  },
  late: (request, reply) => {
    json(request, reply);
    throw failure();
  },
  silent: () => undefined,
};

export const start: Start = async (client, port) => {
  const hook = idempotency(client, "shop", () => "ada");
  const app = fastify();
  for (const [name, handler] of Object.entries(HANDLERS)) {
    const run: Handler = async (request, reply) => {
      haveEffect(request, leaseOf(request));
      if ("gated" in request.query) {
        await awaitGo(request);
      }
      return handler(request, reply);
    };
    app.post(`/bare/${name}`, run);
    app.post(`/once/${name}`, { preParsing: hook }, run);
  }
  await app.listen({ port, host: "127.0.0.1" });
  return async () => {
    await app.close();
    await hook.drain();
  };
};
