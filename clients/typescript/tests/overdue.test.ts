/** The rules for overdue requests that the shared table does not cover, with a manual clock. */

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

  /** The response to a dial that begins now. */
  connect(to: Peer): void {
    this.answer({ ...this.send(to, "probe"), idleMs: Infinity });
  }

  answer(request: Progress, leader?: string): string | undefined {
    return this.rules.responded(request, leader, this.now);
  }

  send(to: Peer, kind: Kind = "repeatable"): Progress {
    return { ...to, kind, isSent: true, since: this.now, idleMs: 0 };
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

test("a slow dial that is left does not delay the other requests to its address", () => {
  const scene = new Scene("b:1");
  const request = scene.probed();
  const dials = Array.from({ length: 8 }, () => scene.pass(20).dial(A));
  for (const dial of dials) {
    scene.pass(dial.since + 250 - scene.now).connect(B);
    assert.equal(scene.verdict(dial), "slow_dial");
  }
  // The probe is 410 ms old.
  assert.equal(scene.verdict(request), "silent");
});

test("a dial is not left with a region", () => {
  const scene = new Scene("b:1", true);
  const dial = scene.dial(A);
  scene.pass(900).connect(B);
  assert.equal(scene.verdict(dial), "stay");
});

test("a new connection without a greeting counts as older than a leader change for a minute", () => {
  for (const [afterMs, verdict] of [
    [59_000, "old_leader"],
    [61_000, "inquire"],
  ] as const) {
    const scene = new Scene("a:1");
    scene.hear(B, "b:1");
    const request = { ...scene.pass(afterMs).send(C), idleMs: Infinity };
    scene.pass(250).hear(B, "b:1");
    assert.equal(scene.verdict(request), verdict);
  }
});

test("for a minute after an incident, new connections are distrusted, except the leader's", () => {
  const scene = new Scene("a:1");
  const distrusted = () => [B, C].map(({ address }) => scene.rules.distrusts(address, scene.now));
  assert.deepEqual(distrusted(), [false, false]);
  scene.hear(B, "b:1");
  assert.deepEqual(distrusted(), [false, false]);
  scene.rules.leftOldLeader(scene.now);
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
