/** The holder's name of a request, and the route on its counter. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import { type Attributes, type MeterProvider, createNoopMeter } from "@opentelemetry/api";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";

import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import * as forHono from "../src/hono.js";
import { holderOf } from "../src/idempotency/holder.js";
import type { Client } from "../src/index.js";
import { instrument } from "../src/opentelemetry.js";
import { Node, REPLAY, respond } from "./scripted.js";

const VECTORS = new URL("../../../../crates/idempotency/tests/holders.json", import.meta.url);
const SENT = {
  method: "POST",
  headers: { "idempotency-key": "k", "x-request-id": "0123abcd" },
} as const;
const ada = () => "ada";
const unreached = () => assert.fail("the request is a duplicate");

test("the name is that of all clients", () => {
  type Case = Record<"about" | "holder" | "method" | "template" | "name", string>;
  const { cases } = JSON.parse(readFileSync(VECTORS, "utf8")) as {
    cases: (Case & { headers: Record<string, string> })[];
  };
  for (const { about, headers, holder, method, name, template } of cases) {
    assert.equal(
      holderOf(holder, method, template, (field) => headers[field]),
      name,
      about,
    );
  }
});

async function postTo(app: express.Express): Promise<void> {
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  await fetch(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}/users/ada`, SENT);
  server.close().closeAllConnections();
}

const SETUPS: Record<string, (client: Client) => unknown> = {
  "Express, on a route": (client) =>
    postTo(express().post("/users/:name", forExpress.idempotency(client, "shop", ada), unreached)),
  "Express, for all routes": (client) =>
    postTo(
      express()
        .use(forExpress.idempotency(client, "shop", ada))
        .post("/users/:name", unreached),
    ),
  Fastify: (client) =>
    fastify()
      .addHook("preParsing", forFastify.idempotency(client, "shop", ada))
      .post("/users/:name", unreached)
      .inject({ ...SENT, url: "/users/ada" }),
  Hono: (client) =>
    new Hono()
      .use(forHono.idempotency(client, "shop", ada))
      .post("/users/:name", unreached)
      .request("/users/ada", SENT),
};

for (const [name, post] of Object.entries(SETUPS)) {
  test(`${name}: a duplicate has its route's template if that is known, and never its path`, async () => {
    const node = new Node();
    node.answers["/v1/acquire"] = () => respond(200, REPLAY);
    const [client, routes] = [node.client(), [] as unknown[]];
    const add = (_: number, labels: Attributes) => routes.push(labels["route"]);
    const meter: unknown = Object.create(createNoopMeter(), {
      createCounter: { value: () => ({ add }) },
    });
    instrument(client, { meterProvider: { getMeter: () => meter } as MeterProvider });
    await post(client);
    const template = name === "Express, for all routes" ? undefined : "/users/:name";
    const holder = ["test | POST", template ?? [], "0123abcd"].flat().join(" ");
    assert.deepEqual([node.bodies("/v1/acquire")[0]?.["holder"], routes], [holder, [template]]);
  });
}
