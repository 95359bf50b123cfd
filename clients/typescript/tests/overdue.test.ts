/** The rules for overdue requests, with a manual clock. */

import assert from "node:assert/strict";
import { test } from "node:test";

import {
  type Kind,
  Overdue,
  type Peer,
  type Progress,
  RunningClock,
  type Verdict,
} from "../src/call/overdue.js";

const peerOf = (host: string, ip = ""): Peer => ({ address: `http://${host}:1`, ip });
const [A, B, C] = [peerOf("a"), peerOf("b"), peerOf("c")];

/** The rules of a client that has heard of `leader`. */
class Scene {
  readonly rules: Overdue;
  now = 1000;
  endpoints = [A.address, B.address, C.address];

  constructor(leader?: string, hasRegion = false) {
    this.rules = new Overdue(hasRegion);
    this.hear(A, leader);
  }

  pass(ms: number): this {
    this.now += ms;
    return this;
  }

  /** The response to a probe that is sent now. */
  hear(from: Peer, leader?: string): string | undefined {
    return this.answer(this.send(from, "probe"), leader);
  }

  answer(request: Progress, leader?: string): string | undefined {
    return this.rules.responded(request, leader, this.now);
  }

  send(to: Peer, kind: Kind = "repeatable"): Progress {
    const [changes, minDialMs] = [this.rules.changes, this.rules.minDialMs(to.address)];
    return { ...to, kind, isSent: true, since: this.now, changes, minDialMs };
  }

  dial(to: Peer): Progress {
    return { ...this.send(to), isSent: false };
  }

  verdict(request: Progress): Verdict {
    return this.rules.look(request, this.now)[0];
  }

  /** The questions of a look. They stay unanswered. */
  ask(request: Progress): Peer[] {
    const isDue = this.verdict(request) === "inquire";
    return isDue ? this.rules.questions(request, this.endpoints, this.now) : [];
  }

  /** An overdue request whose probe has just been sent. */
  probed(to = A): Progress {
    const request = this.send(to);
    this.pass(250).ask(request);
    return request;
  }
}

test("a response is overdue after 1.5 times the last one's time, from 250 ms to a second", () => {
  for (const [lastMs, limitMs] of [
    [1, 250],
    [400, 600],
    [60_000, 1000],
  ] as const) {
    const scene = new Scene("a:1");
    const earlier = scene.send(A);
    scene.pass(lastMs).answer(earlier);
    const request = scene.send(A);
    assert.deepEqual(scene.rules.look(request, scene.pass(limitMs - 1).now), ["stay", 1]);
    assert.equal(scene.pass(1).verdict(request), "inquire");
  }
});

test("a wait never sets the last response's time", () => {
  const scene = new Scene("a:1");
  const wait = scene.send(A, "waiting");
  scene.pass(700).answer(wait);
  const request = scene.send(A);
  assert.equal(scene.pass(250).verdict(request), "inquire");
});

test("questions are limited per client and back off, and a delay alone causes no resend", () => {
  const scene = new Scene("b:1");
  const [first, second] = [scene.send(A), scene.send(A)];
  const times: number[] = [];
  while (scene.pass(10).now < 20_000) {
    for (const peer of [...scene.ask(first), ...scene.ask(second)]) {
      scene.hear(peer, "b:1");
      scene.rules.asked(peer);
      times.push(...(peer.address === A.address ? [] : [scene.now - first.since]));
    }
  }
  assert.deepEqual(times.slice(0, 3), [250, 300, 360]);
  assert.equal(Number(times.at(-1)) - Number(times.at(-2)), 1000);
  assert.equal(scene.verdict(first), "inquire");
});

test("questions avoid a silent endpoint, and are bounded", () => {
  const scene = new Scene("a:1");
  const request = scene.send(A);
  const unanswered: string[] = [];
  const run = () => {
    for (let look = 0; look < 100; look += 1) {
      for (const peer of scene.pass(100).ask(request)) {
        if (peer.address === B.address) {
          scene.rules.asked(peer);
        } else {
          unanswered.push(new URL(peer.address).hostname);
        }
      }
    }
    return unanswered.toSorted().join("");
  };
  assert.equal(run(), "aaaac");
  scene.endpoints = [C.address];
  assert.equal(run(), "aaaacccc");
});

test("a single address is asked itself", () => {
  const scene = new Scene("x:1");
  scene.endpoints = [A.address];
  const request = scene.send(A);
  assert.deepEqual(scene.pass(250).ask(request), [A]);
});

test("an overdue request is resent once per new leader", () => {
  const scene = new Scene("a:1");
  const request = scene.send(A);
  assert.equal(scene.hear(B, "b:1"), "a:1");
  assert.equal(scene.pass(249).verdict(request), "stay");
  assert.equal(scene.pass(1).verdict(request), "old_leader");
  const resent = scene.send(B);
  scene.pass(1000).hear(C, "B:1");
  assert.equal(scene.verdict(resent), "inquire");
  scene.hear(C, "c:1");
  assert.equal(scene.verdict(resent), "old_leader");
});

test("the first leader, a missing header and the response to an older request are no change", () => {
  const scene = new Scene();
  const [older, request] = [scene.send(C, "probe"), scene.send(A)];
  scene.pass(250).hear(B, "a:1");
  scene.hear(B);
  scene.hear(B, "a:1");
  scene.answer(older, "c:1");
  assert.equal(scene.verdict(request), "inquire");
});

test("a return to the previous leader is a change only after five seconds", () => {
  const scene = new Scene("a:1");
  scene.hear(B, "b:1");
  const request = scene.send(B);
  for (let round = 0; round < 5; round += 1) {
    scene.pass(4999).hear(C, "a:1");
    scene.hear(B, "b:1");
  }
  assert.equal(scene.verdict(request), "inquire");
  scene.pass(5000).hear(C, "a:1");
  assert.equal(scene.verdict(request), "old_leader");
});

test("a request leaves an address that responds to no probe while another does", () => {
  for (const [setupMs, allowanceMs] of [
    [1, 400],
    [450, 900],
  ] as const) {
    const scene = new Scene("b:1");
    scene.rules.connected(A.address, setupMs);
    scene.rules.connected(B.address, 60_000);
    const request = scene.probed();
    scene.pass(allowanceMs).hear(B, "b:1");
    assert.equal(scene.pass(1).verdict(request), "inquire");
    scene.hear(B, "b:1");
    assert.equal(scene.verdict(request), "silent");
  }
});

test("a request stays at a silent leader, by whichever name it is known", () => {
  for (const [leader, peer] of [
    ["a:1", A],
    ["10.0.0.1:1", peerOf("a", "10.0.0.1")],
    ["[::1]:1", peerOf("[::1]")],
    ["a:80", { address: "http://a", ip: "" }],
  ] as const) {
    const scene = new Scene(leader);
    const request = scene.probed(peer);
    scene.pass(1000).hear(B, leader);
    assert.equal(scene.verdict(request), "inquire", leader);
  }
});

test("any response restarts the wait for a probe", () => {
  const scene = new Scene("b:1");
  const [other, request] = [scene.send(A, "waiting"), scene.probed()];
  scene.pass(399).answer(other);
  assert.deepEqual(scene.ask(request)[0], A);
  scene.pass(400).hear(B, "b:1");
  assert.equal(scene.verdict(request), "inquire");
  scene.pass(1).hear(B, "b:1");
  assert.equal(scene.verdict(request), "silent");
});

test("the probe of an earlier incident does not count", () => {
  const scene = new Scene("b:1");
  scene.probed();
  const request = scene.pass(60_000).send(A);
  scene.pass(250).hear(B, "b:1");
  assert.equal(scene.verdict(request), "inquire");
});

test("a command that cannot be repeated stays", () => {
  const scene = new Scene("b:1");
  const [purge, other] = [scene.send(A, "unrepeatable"), scene.probed()];
  scene.pass(1000).hear(C, "c:1");
  assert.deepEqual([scene.verdict(other), scene.verdict(purge)], ["silent", "stay"]);
});

test("a wait is parked after 800 ms", () => {
  const scene = new Scene("b:1");
  const wait = scene.send(A, "waiting");
  assert.deepEqual(scene.pass(250).ask(wait), [C]);
  scene.hear(C, "c:1");
  assert.equal(scene.pass(549).verdict(wait), "old_leader");
  assert.deepEqual(scene.rules.look(wait, scene.pass(1).now), ["stay", Infinity]);
});

test("a parked wait leaves an address that a call has found silent", () => {
  const scene = new Scene("b:1");
  const [here, elsewhere] = [scene.send(A, "waiting"), scene.send(C, "waiting")];
  const call = scene.pass(60_000).probed();
  scene.pass(1000).hear(B, "b:1");
  const verdicts = [here, call, here, elsewhere].map((request) => scene.verdict(request));
  assert.deepEqual(verdicts, ["stay", "silent", "silent", "stay"]);
  scene.hear(A, "b:1");
  assert.equal(scene.verdict(here), "stay");
});

test("a slow dial is left if an endpoint responds, and the next one gets more time", () => {
  const scene = new Scene("b:1");
  const dial = scene.dial(A);
  assert.equal(scene.pass(249).verdict(dial), "stay");
  assert.deepEqual(scene.pass(1).ask(dial), [C]);
  scene.hear(C, "b:1");
  assert.equal(scene.verdict(dial), "slow_dial");
  const next = scene.dial(A);
  assert.deepEqual(
    [scene.pass(312).verdict(next), scene.pass(1).verdict(next)],
    ["stay", "inquire"],
  );
});

test("a slow dial that is left does not delay the other requests to its address", () => {
  const scene = new Scene("b:1");
  const request = scene.probed();
  const dials = Array.from({ length: 8 }, () => scene.pass(20).dial(A));
  for (const dial of dials) {
    scene.pass(dial.since + 250 - scene.now).hear(B, "b:1");
    assert.equal(scene.verdict(dial), "slow_dial");
  }
  // The probe is 410 ms old.
  assert.equal(scene.verdict(request), "silent");
});

test("successive dials get more time, until one connects", () => {
  const scene = new Scene("b:1");
  const timeUntilLeft = () => {
    const dial = scene.dial(A);
    while (scene.verdict(dial) !== "slow_dial") {
      scene.pass(1).hear(B, "b:1");
    }
    return scene.now - dial.since;
  };
  assert.deepEqual([timeUntilLeft(), timeUntilLeft(), timeUntilLeft()], [250, 313, 392]);
  scene.rules.connected(A.address, 1);
  assert.equal(timeUntilLeft(), 250);
});

test("a dial is not left for a distant leader, or with a region", () => {
  for (const [scene, verdict] of [
    [new Scene("a:1"), "inquire"],
    [new Scene("b:1", true), "stay"],
  ] as const) {
    const dial = scene.dial(A);
    scene.pass(900).hear(B);
    assert.equal(scene.verdict(dial), verdict);
  }
});

test("for a minute after an incident, new connections are distrusted, except the leader's", () => {
  const scene = new Scene("a:1");
  const distrusted = () => [B, C].map(({ address }) => scene.rules.distrusts(address, scene.now));
  assert.deepEqual(distrusted(), [false, false]);
  scene.hear(B, "b:1");
  assert.deepEqual(distrusted(), [false, true]);
  scene.pass(60_000);
  assert.deepEqual(distrusted(), [false, false]);
});

test("an overdue address of a name is tried last, until it responds", () => {
  const scene = new Scene("x:1");
  const order = () => scene.rules.ordered(A.address, ["1", "2", "3"]).join("");
  scene.endpoints = [A.address];
  assert.equal(order(), "123");
  const request = scene.send(peerOf("a", "1"));
  assert.deepEqual(scene.pass(250).ask(request), [peerOf("a", "1"), peerOf("a", "3")]);
  assert.equal(order(), "231");
  scene.rules.demote(peerOf("a", "2"), scene.pass(1).now);
  assert.equal(order(), "312");
  scene.answer(request);
  assert.equal(order(), "132");
});

test("a stall of the event loop is no time for the rules", () => {
  const clock = new RunningClock();
  clock.lookAt = 100;
  const times = [clock.read(120), clock.read(5000), clock.resume(5010), clock.read(5020)];
  assert.deepEqual(times, [120, 150, 150, 160]);
});
