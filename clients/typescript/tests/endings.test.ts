/** Tests that this client ends a lease as all clients do. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import type { TookOver } from "../src/index.js";
import { type Cause, type Ending, type Facts, chooseEnding } from "../src/lease/ending.js";
import { NOT_FINALIZED, Node, respond } from "./scripted.js";

/** One value for each input of the table. */
interface Combination {
  readonly cause: Cause;
  readonly kept: boolean;
  readonly lease: "held" | "past_max_hold" | "lost";
  readonly on_error: Ending | "unset";
  readonly lock: boolean;
  readonly manual: boolean;
  readonly grant: "fresh" | "took_over" | "resumed";
  readonly receipt: boolean;
  readonly asked: boolean;
}

type Values = Readonly<Record<string, readonly unknown[]>>;

interface Table {
  readonly inputs: Values;
  readonly impossible: readonly { readonly when: Values }[];
  readonly rows: readonly {
    readonly when: Values;
    readonly ending: Ending;
    readonly except?: { readonly typescript?: Ending };
    readonly why: string;
  }[];
}

const TABLE = new URL("../../../../crates/api/tests/endings.json", import.meta.url);

function combinationsOf(inputs: Values): Combination[] {
  let all: object[] = [{}];
  for (const [input, values] of Object.entries(inputs)) {
    all = all.flatMap((partial) => values.map((value) => ({ ...partial, [input]: value })));
  }
  return all as Combination[];
}

function matches(combination: Combination, when: Values): boolean {
  return Object.entries(combination).every(
    ([input, value]) => when[input]?.includes(value) ?? true,
  );
}

function factsOf({
  asked,
  grant,
  kept,
  lease,
  lock,
  manual,
  on_error,
  receipt,
}: Combination): Facts {
  return {
    acquired: {
      tookOver: grant === "took_over" ? ({} as TookOver) : null,
      resumed: grant === "resumed",
      ttlUntilMs: manual ? Number.MAX_SAFE_INTEGER : 1000,
    },
    isKept: kept,
    isLost: lease !== "held",
    isPastMaxHold: lease === "past_max_hold",
    onError: on_error === "unset" ? undefined : on_error,
    hasReceipt: receipt,
    isLock: lock,
    wasAsked: asked,
  };
}

test("a lease ends as the shared table says", () => {
  const { impossible, inputs, rows } = JSON.parse(readFileSync(TABLE, "utf8")) as Table;
  const possible = combinationsOf(inputs).filter(
    (combination) => !impossible.some(({ when }) => matches(combination, when)),
  );
  assert.ok(possible.length > 0);
  for (const combination of possible) {
    const name = JSON.stringify(combination);
    const [row, ...others] = rows.filter(({ when }) => matches(combination, when));
    assert.ok(row !== undefined && others.length === 0, `${name} must match exactly one row`);
    const expected = row.except?.typescript ?? row.ending;
    const actual = chooseEnding(combination.cause, factsOf(combination));
    assert.equal(actual, expected, `${name}: got ${actual}, expected ${expected}. ${row.why}`);
  }
});

test("a refused abandon is logged, and leaves the error of the action", async () => {
  const node = new Node();
  node.answers["/v1/abandon"] = () => respond(409, NOT_FINALIZED);
  const warnings: string[] = [];
  const client = node.client({ log: { info: String, warn: (line) => warnings.push(line) } });
  const failure = new Error("the action has failed");
  const call = client.once("s", "k", () => Promise.reject(failure), { onError: "abandon" });
  await assert.rejects(call, failure);
  await client.close();
  assert.equal(warnings.length, 1);
  assert.match(String(warnings[0]), /was not abandoned.*finalize it/);
});
