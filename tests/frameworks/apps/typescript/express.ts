import { once } from "node:events";
import { setImmediate } from "node:timers/promises";

import express, { type Request, type Response } from "express";
import { idempotency, leaseOf } from "tenure/express";

import { FILE, LARGE, type Start, awaitGo, failure, haveEffect, parts, version } from "./shop.js";

type Handler = (request: Request, response: Response) => unknown;

const json: Handler = (request, response) =>
  response
    .status(201)
    .location("/orders/7")
    .json({ version, order: request.body as unknown });

async function write(response: Response, body: AsyncIterable<string>): Promise<void> {
  for await (const part of body) {
    response.write(part);
  }
  response.end();
}

const HANDLERS: Record<string, Handler> = {
  json,
  status: ({ query: { after, code } }, response) =>
    response
      .status(Number(code))
      .set(after === undefined ? {} : { "Retry-After": after })
      .json({}),
  redirect: (_, response) => {
    response.redirect(303, "/orders/7");
  },
  empty: (_, response) => response.status(204).end(),
  file: (_, response) => {
    response.sendFile(FILE, { dotfiles: "allow" });
  },
  large: (_, response) => response.send(LARGE),
  stream: (_, response) => write(response, parts("a", "b", "c")),
  broken: (_, response) => write(response, parts("a", failure())),
  slow: async (request, response) => {
    await awaitGo(request);
    json(request, response);
  },
  error: ({ query }) => Promise.reject(failure(Number(query["code"]))),
  throw: () => {
    throw failure();
  },
  twice: async (request, response) => {
    json(request, response);
    await setImmediate();
    response.end("ok");
  },
  late: (request, response) => {
    json(request, response);
    throw failure();
  },
};

export const start: Start = async (client, port) => {
  const routes = express.Router().use(express.json());
  for (const [name, handler] of Object.entries(HANDLERS)) {
    routes.post(`/${name}`, (request, response) => {
      haveEffect(request, leaseOf(request));
      const run = () => handler(request, response);
      return "gated" in request.query ? awaitGo(request).then(run) : run();
    });
  }
  const middleware = idempotency(client, "shop", () => "ada");
  const app = express().set("env", "production");
  const server = app
    .use("/bare", routes)
    .use("/once", middleware, routes)
    .listen(port, "127.0.0.1");
  await once(server, "listening");
  return async () => {
    await once(server.close(), "close");
    await middleware.drain();
  };
};
