/** Plays the rules for overdue requests that all clients share. The table describes its fields. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { type Kind, OVERDUE_MIN_MS, Overdue, type Progress } from "../src/call/overdue.js";

interface Step {
  readonly at: number;
  readonly do: string;
  readonly id?: string;
  readonly node?: string;
  readonly sent?: number;
  readonly leader?: string | null;
  readonly wait?: boolean;
  readonly old?: boolean;
  readonly fails?: boolean;
  readonly verdict?: string;
  readonly questions?: [number, number];
  readonly drops?: number;
  readonly except?: { typescript?: { verdict: string } };
}

interface Case {
  readonly name: string;
  readonly leader: string | null;
  readonly skip?: { typescript?: string };
  readonly steps: Step[];
}

const TABLE = new URL("../../../../crates/api/tests/overdue.json", import.meta.url);
/** The rules' time of the table's time 0. */
const ZERO = 10_000;
const ENDPOINTS = ["a", "b", "c"].map((node) => `http://${node}:1`);

/** Stands in for the monitor. */
class Player {
  readonly #rules = new Overdue(false);
  readonly #pending = new Map<string | undefined, Progress>();
  readonly #left = new Set<string | undefined>();
  /** How many questions the client had asked when each request began. */
  readonly #questionsAt = new Map<string | undefined, number>();
  #lookAt = Infinity;
  #questions = 0;
  #expectedAt = 0;
  #drops = 0;

  play(step: Step): void {
    const now = ZERO + step.at;
    while (this.#lookAt <= now) {
      this.#look(this.#lookAt);
    }
    const leader = step.leader ? `${step.leader}:1` : undefined;
    const sentAt = ZERO + (step.sent ?? 0);
    if (step.do === "send" || step.do === "dial") {
      this.#pending.set(step.id, this.#request(step, step.wait ? "waiting" : "repeatable", now));
      this.#questionsAt.set(step.id, this.#questions);
      this.#lookAt = Math.min(this.#lookAt, now + OVERDUE_MIN_MS);
    } else if (step.do === "answer") {
      const request = this.#pending.get(step.id) ?? assert.fail();
      this.#rules.served(request.address, step.fails ? 503 : 200);
      this.#rules.responded(request, undefined, now);
      this.#pending.delete(step.id);
    } else if (step.do === "hear" || step.do === "connect") {
      const request = this.#request(step, "probe", sentAt);
      if (step.do === "connect") {
        this.#rules.connected(request.address, now - sentAt);
      }
      this.#rules.responded(request, leader, now);
    } else {
      this.#expect(step);
    }
  }

  #request(step: Step, kind: Kind, since: number): Progress {
    const peer = { address: `http://${String(step.node)}:1`, ip: "" };
    const isSent = step.do !== "dial";
    const idleMs = step.do === "connect" ? Infinity : step.old ? step.at + 500 : 0;
    return { ...peer, kind, isSent, since, idleMs };
  }

  #look(now: number): void {
    this.#lookAt = Infinity;
    for (const [id, request] of this.#pending) {
      const [verdict, afterMs] = this.#rules.look(request, now);
      this.#lookAt = Math.min(this.#lookAt, now + afterMs);
      if (verdict === "inquire") {
        for (const peer of this.#rules.questions(request, ENDPOINTS, now)) {
          this.#rules.asked(peer);
          this.#questions += peer.address === request.address ? 0 : 1;
        }
      } else if (verdict !== "stay") {
        const drops = verdict === "old_leader" && this.#rules.leftOldLeader(now) !== undefined;
        this.#drops += drops ? 1 : 0;
        this.#pending.delete(id);
        this.#left.add(id);
      }
    }
  }

  #expect(step: Step): void {
    const before = Math.max(this.#expectedAt, this.#questionsAt.get(step.id) ?? assert.fail());
    const [questions, at] = [this.#questions - before, `at ${String(step.at)}`];
    this.#expectedAt = this.#questions;
    const verdict = this.#left.has(step.id) ? "leave" : questions > 0 ? "ask" : "wait";
    assert.equal(verdict, (step.except?.typescript ?? step).verdict, `${verdict} ${at}`);
    const [least, most] = step.questions ?? [0, Infinity];
    assert.ok(least <= questions && questions <= most, `${String(questions)} questions ${at}`);
    assert.equal(this.#drops, step.drops ?? this.#drops, `drops ${at}`);
  }
}

const { cases } = JSON.parse(readFileSync(TABLE, "utf8")) as { cases: Case[] };
for (const { leader, name, steps } of cases.filter(({ skip }) => skip?.typescript === undefined)) {
  test(name, () => {
    const player = new Player();
    player.play({ at: -1000, do: "hear", node: "c", sent: -1000, leader });
    for (const step of steps) {
      player.play(step);
    }
  });
}
