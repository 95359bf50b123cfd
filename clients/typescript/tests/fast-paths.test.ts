/** The fast paths for large results agree with the general ones, on seeded random values. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { encode } from "../src/call/request-body.js";
import { parse } from "../src/call/response-body.js";
import { json } from "../src/index.js";
import { fromBase64, toBase64, toUtf8 } from "../src/value/bytes.js";
import { bodyOf } from "../src/value/commands.js";
import { toSpacedJson } from "../src/value/exact.js";
import { parseEachNumber, parseJson } from "../src/value/numbers.js";

let seed = 1;

function below(limit: number): number {
  seed = (seed * 48_271) % 2_147_483_647;
  return seed % limit;
}

function pick<T>(choices: readonly T[]): T {
  return choices[below(choices.length)] as T;
}

function several<T>(most: number, make: () => T): T[] {
  return Array.from({ length: below(most + 1) }, make);
}

function outcome(run: () => unknown): unknown {
  try {
    return run();
  } catch (error) {
    return String(error);
  }
}

class Row {
  readonly id = 1;
}

class Secret {
  readonly id = 1;
  readonly #pin = 7;

  get pin(): number {
    return this.#pin;
  }
}

const TRAPS = ['"body":"', 'a"body', "\\", ' "', " 12", ", 1e999", "é東", ""];
const ATOMS = [null, true, 0, -7, 0.1 + 0.2, 1e21, 5e-324, "\ud800", ...TRAPS];
const KEPT = [2n ** 70n, -1n, new Date(7), new Uint8Array([255, 254]), Buffer.from("abc")];
const CHANGED = [undefined, -0, new Row(), { toJSON: (name: string) => name }, new Array(2)];
const REFUSED = [NaN, new Map(), new Secret(), Object(1), Symbol(), below, new Date(NaN)];
const ODD = [Object.create(null), { [Symbol.iterator]: below }, { rawJSON: "1" }, { toJSON: 1 }];

/** Mostly plain, so that the one part that is not can be anywhere. */
function draw(depth: number, rare: readonly unknown[]): unknown {
  if (depth === 0 || below(5) === 0) {
    return pick(below(12) === 0 ? rare : ATOMS);
  }
  const items = several(4, () => draw(depth - 1, rare));
  return below(2) === 0
    ? items
    : Object.fromEntries(items.map((item) => [pick(["a", "1", "__proto__", ...TRAPS]), item]));
}

void test("JSON.stringify is used only where it writes what the exact writer does", () => {
  for (let round = 0; round < 5000; round += 1) {
    const value = [draw(4, [KEPT, CHANGED, REFUSED, ODD].flat())];
    assert.deepEqual(
      outcome(() => toSpacedJson(value)),
      outcome(() => toSpacedJson({ toJSON: () => value })),
    );
  }
});

void test("bigints, dates and bytes come back from any place", () => {
  for (let round = 0; round < 3000; round += 1) {
    const value = draw(4, KEPT);
    assert.deepEqual(json.decode(json.encode(value)), value);
  }
});

void test("an own getter is checked, an inherited one is not called, and a cycle is refused", () => {
  const computed = (total: number) => ({
    get total() {
      return total;
    },
  });
  assert.equal(toSpacedJson(computed(3)).text, '{"total":3}');
  assert.throws(() => toSpacedJson(computed(NaN)), /NaN is not JSON/);
  const lazy = { get: () => assert.fail("called"), enumerable: true };
  const heir = Object.assign(Object.create(Object.create({}, { lazy }) as object) as object, {
    id: 1,
  });
  assert.equal(toSpacedJson(heir).text, '{"id":1}');
  const cycle: unknown[] = [];
  cycle.push(cycle, cycle);
  assert.throws(() => toSpacedJson(cycle), /contains itself/);
});

void test("checking only suspect numbers agrees with checking each number", () => {
  const digits = (most: number) => several(most, () => pick([0, 0, below(10)])).join("");
  const number = () => {
    const fraction = pick(["", `.${digits(18)}1`]);
    const exponent = pick(["", "", `${pick(["e", "E-", "e+", "e0"])}${String(below(400))}`]);
    const written = `${pick(["", "-"])}${String(1 + below(9))}${digits(18)}${fraction}${exponent}`;
    return pick([written, String(1 / (1 + below(999))), Math.sqrt(below(999)).toPrecision(17)]);
  };
  const item = () => pick([number(), `"${pick(["", "a", " ", ":"])}${number()}"`]);
  const seen = new Set<string>();
  for (let round = 0; round < 10_000; round += 1) {
    const space = pick(["", " ", "\n", "\t", "\r"]);
    const text = pick([item(), `[${space}${item()},${item()}]`, `{"a":${space}${item()}}`]);
    for (const large of [undefined, "bigint"] as const) {
      const exact = outcome(() => parseEachNumber(text, large));
      assert.deepEqual(
        outcome(() => parseJson(text, large)),
        exact,
        text,
      );
      seen.add(String(exact).startsWith("RangeError") ? "refused" : typeof exact);
    }
  }
  assert.deepEqual([...seen].sort(), ["bigint", "number", "object", "refused", "string"]);
});

void test("base64 is read only if it is padded and standard", () => {
  const character = () => pick(below(8) === 0 ? Array.from("==-_ \n\0.éŁ") : Array.from("AQz9+/"));
  for (let round = 0; round < 20_000; round += 1) {
    const start = "QUJD".repeat(pick([0, 0, 40]));
    const text = start + several(8, character).join("") + pick(["", "=", "=="]);
    const isValid = text.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(text);
    const expected = isValid ? Uint8Array.from(atob(text), (it) => it.charCodeAt(0)) : undefined;
    assert.deepEqual(fromBase64(text), expected, text);
  }
});

void test("bytes share no memory with others, and a large payload is written as JSON is", () => {
  for (let round = 0; round < 200; round += 1) {
    const whole = toUtf8(pick(TRAPS) + "abc".repeat(below(4000)));
    const body = whole.subarray(below(3));
    const copy = fromBase64(toBase64(body));
    assert.deepEqual(copy, body);
    assert.equal(whole.buffer.byteLength, whole.length);
    assert.equal(copy.buffer.byteLength, body.length);
    const attributes = { [pick(["body", ...TRAPS])]: pick(TRAPS) };
    const payload = { body, type: pick([null, ...TRAPS]), attributes };
    const command = bodyOf({ do: "complete", scope: "s", key: pick(TRAPS), token: 7, payload });
    assert.equal(encode(command), JSON.stringify(command));
  }
});

void test("a large response is read as JSON.parse does", () => {
  for (let round = 0; round < 200; round += 1) {
    const body = ["body", "QU/D".repeat(8191 + below(4))];
    const attributes = ["attributes", { [pick(["body", ...TRAPS])]: pick(TRAPS) }];
    const fields = pick([
      [body, attributes],
      [attributes, body],
    ]);
    const replay = { holder: pick(TRAPS), payload: Object.fromEntries(fields) as unknown };
    const response = pick([replay, replay, { results: [{ body: replay }, { body: replay }] }]);
    const text = JSON.stringify(response).replaceAll("/", pick(["/", "/", "\\/"]));
    assert.deepEqual(parse(text), response);
    assert.deepEqual(parse(text.slice(0, -1 - below(9))), {});
  }
});
