/** Commands that need a new connection to a node which drops all packets. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { Secrets } from "../src/call/credential.js";
import { Http } from "../src/call/http.js";
import { Route } from "../src/call/route.js";
import type { Transport } from "../src/call/transport.js";
import { until } from "./conditions.js";

/** Responds to reads, and names `a` as the leader. A command never gets its connection. */
const transport: Transport = (_address, { method }, _credential, observer) => {
  if (method === "GET") {
    const headers = new Headers({ "x-tenure-leader": "a:1" });
    const answer = Promise.resolve({ status: 200, headers, text: '{"cluster_id":"c"}' });
    return { answer, cancel: String };
  }
  observer.dialling();
  const { promise: answer, reject: cancel } = Promise.withResolvers<never>();
  return { answer, cancel };
};

test("a dial that no rule leaves ends at the dial timeout", async () => {
  for (const hasRegion of [false, true]) {
    const route = new Route("a:1,b:1", { followLeader: true, tls: false });
    const secrets = new Secrets({});
    const http = new Http(route, { transport, dialTimeoutMs: 20, secrets, hasRegion });
    await http.meet("http://a:1", 20_000);
    let ended: unknown;
    const flight = http.send("http://a:1", { method: "POST", path: "/v1/complete" }, 4000);
    void flight.answer.then((event) => (ended = event.kind === "failed" && event.sent));
    await until(() => ended !== undefined);
    assert.equal(ended, false, "it has failed unsent");
  }
});
