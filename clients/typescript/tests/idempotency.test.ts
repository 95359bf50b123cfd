/** Tests of the parts of the middleware that know no framework. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import type { Payload } from "../src/index.js";
import { identify } from "../src/idempotency/identity.js";
import { type Field, mark, read, write } from "../src/idempotency/stored.js";

const bytes = (text: string) => new TextEncoder().encode(text);

test("the fingerprint is that of the Rust layer", async () => {
  const table = new URL("../../../../crates/idempotency/tests/cases.json", import.meta.url);
  const { fingerprints } = JSON.parse(readFileSync(table, "utf8")) as {
    fingerprints: Record<"content_type" | "body" | "fingerprint" | "raw", string>[];
  };
  for (const { body, content_type: type, fingerprint, raw } of fingerprints) {
    const identity = await identify({ method: "POST", target: "/payments", type }, bytes(body));
    assert.deepEqual([identity.fingerprint, await identity.ofBytes()], [fingerprint, raw], type);
  }
  const print = async (method: string, target: string, body: string) =>
    (await identify({ method, target, type: undefined }, bytes(body))).fingerprint;
  const prints = await Promise.all([
    print("POST", "/payments?a=1", "{}"),
    print("PATCH", "/payments?a=1", "{}"),
    print("POST", "/payments?a=2", "{}"),
    print("POST", "/payments?a=1", "{ }"),
    print("POST", "/payments?a=1{", "}"),
  ]);
  assert.equal(new Set(prints).size, prints.length, "every part counts, and so does its end");
});

test("the stored form is that of the Rust layer", () => {
  const fields: Field[] = [
    ["content-type", "text/plain"],
    ["location", "/p/1"],
  ];
  const stored = write({ status: 201, fields, body: bytes("paid") }, []);
  const attributes = { fields: "location: /p/1\n", "http-response": "1", status: "201" };
  assert.deepEqual(stored, { body: bytes("paid"), type: "text/plain", attributes });
  const marked = { "http-response": "1", "not-kept": "body-too-large", status: "201" };
  assert.deepEqual(mark(201, "body-too-large").attributes, marked);
});

test("a response comes back as it was, without what belongs to one message", () => {
  const kept: Field[] = [
    ["content-type", "application/json; charset=utf-8"],
    ["x-many", "one"],
    ["x-many", "two: 2"],
    ["x-raw", "caf\xe9\t\x80"],
    ["x-empty", ""],
  ];
  const dropped: Field[] = [
    ["connection", "close, X-Hop"],
    ["x-hop", "1"],
    ["keep-alive", "timeout=5"],
    ["transfer-encoding", "chunked"],
    ["content-length", "9"],
    ["date", "Tue, 01 Dec 2026 00:00:00 GMT"],
    ["set-cookie", "session=secret"],
  ];
  const body = Uint8Array.from([0, 255]);
  const reply = { status: 201, fields: [...kept, ...dropped], body };
  assert.deepEqual(read(write(reply, ["set-cookie"])), { ...reply, fields: kept });
});

test("a media type that is no type of a payload stays a field", () => {
  for (const types of [["x".repeat(256)], ["text/plain", "text/html"], ["caf\xe9"]]) {
    const fields = types.map((type): Field => ["content-type", type]);
    const reply = { status: 200, fields, body: bytes("") };
    assert.deepEqual(read(write(reply, [])), reply);
  }
});

test("more than a record takes is marked", () => {
  const large = "x".repeat(8 * 1024);
  const fields: Field[] = [
    ["x-a", large],
    ["x-b", large],
  ];
  const tooMany = write({ status: 201, fields, body: bytes("") }, []);
  assert.equal(tooMany.attributes["not-kept"], "fields-too-large");
  const tooLarge = write({ status: 201, fields: [], body: new Uint8Array((1 << 20) + 1) }, []);
  assert.equal(tooLarge.attributes["not-kept"], "body-too-large");
  assert.deepEqual([tooMany, tooLarge].map(read), [{ notKept: 201 }, { notKept: 201 }]);
});

test("what was written by others is not read", () => {
  const whole = { "http-response": "1", status: "200", fields: "a: b\n" };
  const readWith = (more: Record<string, string | undefined>) => {
    // JSON drops what is undefined.
    const text = JSON.stringify({ ...whole, ...more });
    const attributes = JSON.parse(text) as Payload["attributes"];
    return read({ body: bytes(""), type: null, attributes });
  };
  assert.ok(readWith({ status: "404" }));
  for (const more of [
    { "http-response": undefined },
    { "http-response": "2" },
    { status: undefined },
    { status: "99" },
    { status: "two" },
    { fields: undefined },
    { fields: "no colon\n" },
    { fields: "bad name: x\n" },
    { fields: "a: \u0001\n" },
    { fields: "a: \u0100\n" },
    { encoding: "gzip" },
  ]) {
    assert.equal(readWith(more), undefined, JSON.stringify(more));
  }
  assert.equal(read(null), undefined);
});
