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
  let cancel: (why: Error) => void = String;
  const answer = new Promise<never>((_, reject) => (cancel = reject));
  return { answer, cancel };
};

test("with a home node, only a dial to a silent leader that has an alternative ends at the dial timeout", async (t) => {
  const ended: [string, unknown][] = [];
  // The timers fire in this order, so the others would end before the last case.
  for (const [name, endpoints, address, hasHome, isHome] of [
    ["no home node", "a:1,b:1", "http://a:1", false, false],
    ["one endpoint", "a:1", "http://a:1", true, false],
    ["a follower", "a:1,b:1", "http://b:1", true, false],
    ["home", "a:1,b:1", "http://a:1", true, true],
    ["a leader that responds", "a:1,b:1", "http://a:1", true, false],
    ["the leader", "a:1,b:1", "http://a:1", true, false],
  ] as const) {
    const route = new Route(endpoints, { followLeader: true, tls: false });
    const secrets = new Secrets({});
    const http = new Http(route, { transport, dialTimeoutMs: 20, secrets, hasRegion: true });
    await http.meet(address, 20_000);
    await http.send(address, { method: "GET", path: "/livez", isHome: hasHome }, 4000).answer;
    const flight = http.send(address, { method: "POST", path: "/v1/complete", isHome }, 4000);
    void flight.answer.then((event) => ended.push([name, event.kind === "failed" && event.sent]));
    if (name === "a leader that responds") {
      await http.probe(address, 20_000);
    }
    t.after(() => {
      flight.cancel(new Error("enough"));
    });
  }
  await until(() => ended.length > 0);
  assert.deepEqual(ended, [["the leader", false]]);
});
