/** The oracle's applications in Express, Fastify and Hono. */

import { serve } from "@hono/node-server";
import express, { type ErrorRequestHandler } from "express";
import Fastify from "fastify";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";
import { Client } from "tenure";
import * as forExpress from "tenure/express";
import * as forFastify from "tenure/fastify";
import * as forHono from "tenure/hono";

import { connect } from "./oracle-databases.js";
import { Handled, Interpreter } from "./oracle-steps.js";

const [host, port] = ["127.0.0.1", Number(process.env["PORT"])];
const hasReceipts = process.env["RECEIPTS"] === "true";
const client = new Client();
const database = await connect();
const interpreter = new Interpreter(client, database, await connect());
const options = { optional: true, ...(hasReceipts && { receipt: database.receipt }) };
const principal = () => "ada";

function play(
  request: object,
  header: (name: string) => unknown,
  denied: Error = Object.assign(new Error("denied"), { statusCode: 403 }),
): Promise<number> {
  const hasTransaction = hasReceipts && header("idempotency-key") !== undefined;
  const bare = hasTransaction
    ? (statement: string) => database.inRequest(request)(statement)
    : database.query;
  return interpreter.play(header("handler"), bare, denied);
}

function startExpress(): void {
  const handleError: ErrorRequestHandler = (error, _request, response, next) => {
    if (error instanceof Handled) {
      response.end();
    } else {
      next(error);
    }
  };
  express()
    .use(forExpress.idempotency(client, "shop", principal, options))
    .post("/play", async (request, response) => {
      const status = await play(request, (name) => request.get(name));
      response.status(status).location("/").end();
    })
    .use(handleError)
    .listen(port, host);
}

async function startFastify(): Promise<void> {
  await Fastify({ logger: { level: "error" } })
    .addHook("preParsing", forFastify.idempotency(client, "shop", principal, options))
    .setErrorHandler((error, _request, reply) => reply.send(error instanceof Handled ? "" : error))
    .post("/play", async (request, reply) => {
      const status = await play(request, (name) => request.headers[name]);
      return reply.code(status).header("location", "/").send();
    })
    .listen({ host, port });
}

function startHono(): void {
  const app = new Hono()
    .use(forHono.idempotency(client, "shop", principal, options))
    .post("/play", async (c) => {
      const status = await play(c, (name) => c.req.header(name), new HTTPException(403));
      return new Response(null, { status, headers: { location: "/" } });
    })
    .onError((error, c) => {
      console.warn(error);
      return error instanceof HTTPException
        ? error.getResponse()
        : c.body(null, error instanceof Handled ? 200 : 500);
    });
  serve({ fetch: app.fetch, hostname: host, port });
}

const starts = { express: startExpress, fastify: startFastify, hono: startHono };
await starts[process.env["APPLICATION"] as keyof typeof starts]();
