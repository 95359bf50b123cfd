/** Tests that a first request behaves as without the middleware, however it is read and answered. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type RequestListener, type ServerResponse, createServer } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { idempotency } from "../src/express.js";
import { Node } from "./scripted.js";

type Write = (response: ServerResponse, note: (what: unknown) => void) => unknown;

/** The code of what a call throws. */
function thrown(call: () => unknown): unknown {
  try {
    return void call();
  } catch (error) {
    return (error as { code: string }).code;
  }
}

const WRITES: Record<string, Write> = {
  "a text": (r) => r.end("é", "latin1"),
  nothing: (r) => r.end(),
  "a callback": (r, note) =>
    new Promise<void>((done) => r.end(done)).then(() => {
      note("done");
    }),
  "a head and a text": (r) => r.writeHead(201, "Made", { a: "1" }).end("b"),
  "a head without a reason": (r) => r.writeHead(201, undefined, { a: ["1", "2"] }).end(),
  "a reason of its own": (r) => Object.assign(r, { statusMessage: "Fine" }).writeHead(200).end(),
  "repeated raw fields": (r) => r.writeHead(200, ["a", "1", "a", "2"]).end(),
  "pairs of fields": (r) => r.writeHead(200, [["a", "1"]] as never).end(),
  "a late status": (r) => (r.write("a"), (r.statusCode = 500), r.end()),
  "a flushed head": (r, note) => (r.flushHeaders(), note(r.headersSent), r.end("a")),
  trailers: (r) => (r.write("a"), r.addTrailers({ t: "1" }), r.end()),
  "a stream": (r) => Readable.from(Array.from({ length: 50 }, () => "x".repeat(100))).pipe(r),
  "reused bytes": async (r) => {
    const bytes = Buffer.from("a");
    // Node.js joins the writes of one tick into one chunk, and a held response is written in one tick.
    r.setHeader("content-length", 2);
    await new Promise((done) => r.write(bytes, done));
    r.end(bytes.fill("b"));
  },
  "what is too late": (r, note) => {
    r.writeHead(200);
    const calls = [
      () => r.setHeader("a", "1"),
      () => {
        r.removeHeader("a");
      },
      () => r.writeHead(404),
    ];
    note(calls.map(thrown));
    r.end();
  },
  "what is not valid": (r, note) => {
    const heads = [() => r.writeHead(42), () => r.setHeader("a", "\n")];
    note([...heads, () => r.write(5), () => r.write(null), () => r.end({})].map(thrown));
    r.writeHead(200).end();
  },
  "a write after the end": async (r, note) => {
    r.end("a").write("b");
    note(((await once(r, "error")) as [{ code: string }])[0].code);
  },
  "a listener for the head": (r, note) => {
    const writeHead = r.writeHead.bind(r);
    r.writeHead = (status: number) => (note("head"), r.setHeader("a", "1"), writeHead(status));
    r.end("a");
  },
};

const HEAD = "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nIdempotency-Key: k\r\n";
const CHUNKED = `${HEAD}Transfer-Encoding: chunked\r\n\r\n`;

/** The bytes of the response. The request is sent in parts, each after the server has had a turn. */
async function exchange(isGuarded: boolean, parts: string[], handler: RequestListener) {
  const layer = idempotency(new Node().client(), "s", () => "ada", { responseLimit: 1000 });
  const server = createServer((request, response) => {
    response.sendDate = false;
    const next = () => {
      handler(request, response);
    };
    if (isGuarded) {
      layer(request, response, next);
    } else {
      next();
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  const asked = once(server, "request");
  for (const part of parts) {
    socket.write(part);
    await asked;
    await setImmediate();
  }
  return text(socket).finally(() => server.close());
}

for (const [name, write] of Object.entries(WRITES)) {
  test(`a handler answers with ${name}`, async () => {
    const seen = [];
    for (const isGuarded of [false, true]) {
      const notes: unknown[] = [];
      let written: unknown;
      const wire = await exchange(isGuarded, [`${HEAD}\r\n`], (_, response) => {
        written = write(response, (what) => notes.push(what));
      });
      await written;
      seen.push({ wire, notes });
    }
    assert.deepEqual(seen[1], seen[0]);
  });
}

test("a handler reads the body, whenever its end arrives", async () => {
  for (const [parts, body] of [
    [[`${CHUNKED}0\r\n\r\n`], ""],
    [[CHUNKED, "0\r\n\r\n"], ""],
    [[`${CHUNKED}1\r\na\r\n`, "1\r\nb\r\n", "0\r\n\r\n"], "ab"],
    [[`${HEAD}Content-Length: 2\r\n\r\na`, "b"], "ab"],
    [[`${HEAD}Content-Length: 0\r\n\r\n`], ""],
    [[`${HEAD}\r\n`], ""],
  ] as [string[], string][]) {
    const wire = await exchange(true, parts, (request, response) => {
      let read = "";
      request.on("data", (chunk: Buffer) => (read += chunk.toString()));
      request.on("end", () => response.end(`[${read}]`));
    });
    assert.ok(wire.endsWith(`[${body}]`), wire);
  }
});
