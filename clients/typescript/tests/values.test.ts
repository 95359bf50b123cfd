/** Tests that a value comes back as it was, or is refused. */

import assert from "node:assert/strict";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { runInNewContext } from "node:vm";

import { transform } from "esbuild";

import {
  type Codec,
  Payload,
  type ReadBackFailure,
  fingerprint,
  json,
  jsonOf,
  jsonWith,
  newAttempt,
  portableFingerprint,
} from "../src/index.js";
import { Node } from "./scripted.js";

class Money {
  readonly currency = "EUR";
  readonly #cents: number;

  constructor(cents: number) {
    this.#cents = cents;
  }

  get cents(): number {
    return this.#cents;
  }
}

class Receipt {
  readonly id = 7;
}

const circle: Record<string, unknown> = {};
circle["self"] = circle;

/** Values of which JSON would lose a part. */
const OPAQUE = [
  ...[new Response("a"), new Error("a"), /a/, Promise.resolve(1), new WeakMap(), new Headers()],
  ...[new URLSearchParams("a=1"), new ArrayBuffer(1), new Float64Array(1), new Blob(["a"])],
  ...[new PassThrough(), new ReadableStream(), [1].values(), new Money(5), new Date(NaN)],
  ...[new Map(), new Set(), () => 1, Symbol("a"), NaN, -Infinity, circle],
];

const read = (codec: Codec, text: string) => codec.decode(Payload.ofText(text));

test("what JSON would lose is refused, at any depth", async () => {
  for (const [place, value] of OPAQUE.entries()) {
    for (const whole of [value, { deep: [value] }]) {
      assert.throws(() => json.encode(whole), TypeError, String(place));
      await assert.rejects(fingerprint(whole), TypeError, String(place));
      await assert.rejects(portableFingerprint(whole), TypeError, String(place));
    }
  }
  for (const value of [1n, new Uint8Array(1), Buffer.from("a")]) {
    assert.throws(() => Payload.ofJson({ value }), /name its type with jsonOf/);
  }
  await assert.rejects(fingerprint([undefined]), TypeError);
  await assert.rejects(portableFingerprint({ at: new Date() }), TypeError);
});

test("all else is stored as JSON.stringify writes it", () => {
  const foreign: unknown = runInNewContext("({ a: [1] })");
  const bare = Object.assign(Object.create(null) as object, { a: "\ud800" });
  const odd = JSON.parse('{"__proto__":1,"":[[],{}],"2":""}') as unknown;
  const value = [new Receipt(), new URL("a:b"), { a: undefined }, foreign, bare, odd];
  const whole = [...value, undefined, -0, 1e21];
  assert.equal(Buffer.from(json.encode(whole)?.body ?? []).toString(), JSON.stringify(whole));
});

test("a stored number is read exactly, or not at all", () => {
  const exact = ["9007199254740991", "1e+21", "0.30000000000000004", "0.10000000000000001"];
  for (const text of [...exact, "100000000000000000000", "5e-324", "1.50000000000000000000"]) {
    assert.deepEqual(read(json, `[${text},"12345678901234567890"]`), [
      +text,
      "12345678901234567890",
    ]);
  }
  for (const text of ["9007199254740993", "1e400", "1e-400", "1.00000000000000000001"]) {
    assert.throws(() => read(json, `{"a\\"":${text}}`), RangeError, text);
    assert.throws(() => read(jsonOf({ b: BigInt }), `{"a":${text}}`), RangeError, text);
  }
});

test("a shape restores the types that it names", () => {
  const codec = jsonOf({
    id: BigInt,
    rows: [{ at: Date, data: Uint8Array }],
    url: (text: string) => new URL(text),
  });
  const rows = [{ at: new Date(1500), data: Uint8Array.of(0, 255), other: 1e20 }, { at: null }];
  const value = { id: -(2n ** 70n), rows, url: new URL("a:b") };
  assert.deepEqual(codec.decode(codec.encode(value)), value);
  assert.throws(() => codec.encode({ other: 1n }), TypeError);
  for (const text of ['{"rows":{}}', '{"id":"1"}', '{"rows":[{"at":"2024-05-01T12:00:00"}]}']) {
    assert.throws(() => read(codec, text), TypeError, text);
  }
});

test("fingerprints that records hold do not change", async () => {
  for (const [value, same] of [
    [Uint8Array.of(7, 8), { 0: 7, 1: 8 }],
    [Buffer.from([7]), { type: "Buffer", data: [7] }],
    [{ at: new Date(0), no: undefined }, { at: "1970-01-01T00:00:00.000Z" }],
    [new Receipt(), { id: 7 }],
  ]) {
    assert.equal(await fingerprint(value), await fingerprint(same));
  }
  const odd = { "9": 1, "10": [true, null], "\u{1f511}": "é", "\uffff": "\x7f" };
  assert.equal((await fingerprint(odd)).slice(0, 16), "d0b475b61624af44");
});

test("a key is a text or an exact integer", async () => {
  const node = new Node();
  await node.client().once("s", 42, () => 1);
  assert.equal(node.seen[0]?.body["key"], "42");
  for (const key of [1.5, 2 ** 53, NaN, undefined, {}]) {
    const call = node.client().once("s", key as number, () => 1);
    await assert.rejects(call, { name: "InvalidArgument", field: "key" });
  }
});

test("the default codec restores bigints, dates and bytes, and stores plain JSON", () => {
  const plain = { text: ' 7 " "1970-01-01T00:00:00.000Z', n: -1.5e-7 };
  const value = [new Date(0), Buffer.of(1), Uint8Array.of(2), 7n, plain];
  const payload = json.encode(value);
  assert.deepEqual(json.decode(payload), value);
  const stored: unknown = JSON.parse(Buffer.from(payload?.body ?? []).toString());
  assert.deepEqual(stored, ["1970-01-01T00:00:00.000Z", "AQ==", "Ag==", 7, plain]);
  for (const one of [-(2n ** 70n), { at: new Date(-1e14) }, Buffer.alloc(0)]) {
    assert.deepEqual(json.decode(json.encode(one)), one);
  }
  assert.deepEqual(read(json, '{"id": 7, "at": "1970-01-01T00:00:00Z"}'), {
    id: 7,
    at: "1970-01-01T00:00:00Z",
  });
});

test("a codec can replay dates as text, also from the records of the default codec", () => {
  const codec = jsonWith({ dates: "text" });
  for (const writer of [json, codec]) {
    const copy = codec.decode(writer.encode([new Date(0), 7n, Buffer.of(1)]));
    assert.deepEqual(copy, ["1970-01-01T00:00:00.000Z", 7n, Buffer.of(1)]);
  }
  assert.throws(() => jsonWith({ dates: "string" as never }), { field: "dates" });
});

test("a failed read-back is reported, and fails the first caller only if that is strict", async () => {
  const naive: Codec = {
    encode: (value) => Payload.ofText(JSON.stringify(value)),
    decode: (payload) => json.decode(payload),
  };
  const saltedAndMasked: Codec = {
    encode: () => Payload.ofJson([newAttempt(), "***"]),
    decode: (payload) => (json.decode(payload) as unknown[])[1],
  };
  for (const [codec, value, expected] of [
    [jsonOf({ at: Date }), { at: "tomorrow" }, "stored"],
    [naive, { lines: [new Map([["a", 1]])] }, "stored"],
    [naive, { mean: NaN }, "stored"],
    [jsonOf({ price: (cents: number) => cents / 100 }), { price: 990 }, "marked"],
    [jsonOf((name: string) => name.toUpperCase()), "ada", "stored"],
    [jsonOf({ name: () => "b", paid: () => false }), { name: "a", paid: true }, "marked"],
    [naive, { at: new Date(0), left: () => "out", receipt: new Receipt(), zero: -0 }, "fine"],
    [saltedAndMasked, "secret", "fine"],
    [jsonOf({ at: Date }), { at: "2024-05-01T12:00:00Z" }, "fine"],
    [jsonOf({ id: BigInt }), { id: 7 }, "fine"],
    [jsonOf(({ id }: { id: number }) => ({ id })), { id: 7, secret: 1 }, "fine"],
  ] as const) {
    const [node, warnings, failures] = [new Node(), [] as string[], [] as ReadBackFailure[]];
    const client = node.client({
      log: { info: () => undefined, warn: (message) => warnings.push(message) },
      onReadBackFailure: (failure) => failures.push(failure),
    });
    assert.equal((await client.once<unknown>("s", "k", () => value, { codec })).value, value);
    const strict = client.once<unknown>("s", "k", () => value, { codec, strictResults: true });
    await (expected === "fine"
      ? strict
      : assert.rejects(strict, { name: "ResultNotSerializable" }));
    const marks = node
      .bodies("/v1/complete")
      .map(({ payload }) => (payload as Payload).type === "application/vnd.tenure.no-result");
    assert.deepEqual(marks, [expected === "marked", expected !== "fine"]);
    const reported = failures.map(({ stored }) => (stored ? "stored" : "marked"));
    assert.deepEqual(reported, expected === "fine" ? [] : [expected]);
    assert.equal(warnings.length, failures.length);
  }
});

test("a class with a private field works when it is compiled for ES2020", async () => {
  const { code } = await transform(`${String(Money)}; new Money(5)`, { target: "es2020" });
  const money: unknown = runInNewContext(code);
  assert.deepEqual(json.decode(json.encode(money)), { currency: "EUR" });
  assert.equal(await fingerprint(money), await fingerprint({ currency: "EUR" }));
});

test("attempts are distinct UUIDs with 122 random bits", () => {
  const attempts = Array.from({ length: 1000 }, newAttempt);
  assert.equal(new Set(attempts).size, 1000);
  const form = /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/;
  assert.ok(attempts.every((attempt) => form.test(attempt)));
  const signs = Array.from(
    { length: 36 },
    (_, place) => new Set(attempts.map((one) => one[place])),
  );
  assert.equal(
    signs.reduce((bits, { size }) => bits + Math.log2(size), 0),
    122,
  );
});
