/** Requests and responses of `node:http`, on which Express and Fastify stand. */

import type { IncomingMessage, OutgoingHttpHeader, ServerResponse } from "node:http";

import { type Gate, type MaybePrincipal, Running } from "./gate.js";
import { problem } from "./problem.js";
import type { Field, Head, Reply } from "./stored.js";

/**
 * How long a handler may still take when its client has gone. `node:http` does not tell when a
 * handler ends without an answer, and its heartbeats would keep the record for ever.
 */
const ABANDONED_MS = 300_000;

/**
 * Admits a request. Returns the answer, if there is one already. Else the handler may run, and its
 * response is recorded before it is sent.
 */
export async function guard(
  gate: Gate,
  request: IncomingMessage,
  response: ServerResponse,
  principal: () => MaybePrincipal | Promise<MaybePrincipal>,
): Promise<"pass" | Reply | Running> {
  const gone = new AbortController();
  const leave = () => {
    gone.abort();
  };
  response.once("close", leave);
  const { originalUrl, url = "" } = request as IncomingMessage & { originalUrl?: string };
  const admitted = await gate.admit({
    method: request.method ?? "",
    // Express removes the path of a router from `url`.
    target: originalUrl ?? url,
    // Injected requests have only `headers`. There, several fields are joined, and so are no key.
    keys: [request.headers["idempotency-key"] ?? []].flat(),
    principal,
    read: (limit) => readBody(request, limit),
    gone: gone.signal,
  });
  response.off("close", leave);
  if (admitted instanceof Running) {
    new HeldResponse(gate, admitted, response);
  }
  return admitted;
}

/** Reads the body of a request, and puts it back for the parser that comes after. */
async function readBody(
  request: IncomingMessage,
  limit: number,
): Promise<Uint8Array | "too large" | "broken"> {
  const { rawBody } = request as IncomingMessage & { rawBody?: unknown };
  if (rawBody instanceof Uint8Array) {
    return rawBody;
  }
  const { "content-length": length = "0", "transfer-encoding": encoding } = request.headers;
  if (length === "0" && encoding === undefined) {
    return new Uint8Array();
  }
  if (request.readableDidRead) {
    throw new Error(
      "the body was read before: put the idempotency middleware before the parser of bodies, or " +
        "leave the bytes in request.rawBody",
    );
  }
  if (Number(length) > limit) {
    return "too large";
  }
  return new Promise((resolve) => {
    const chunks: Uint8Array[] = [];
    let size = 0;
    const end = (result: Uint8Array | "too large" | "broken") => {
      request.off("readable", take).off("error", fail).off("close", fail);
      resolve(result);
    };
    const fail = () => {
      end("broken");
    };
    const take = () => {
      for (let chunk = read(request); chunk !== null; chunk = read(request)) {
        chunks.push(chunk);
        size += chunk.length;
      }
      if (size > limit) {
        end("too large");
      } else if (request.complete || (encoding === undefined && size === Number(length))) {
        // The stream has not emitted its end yet, and so takes its bytes back.
        const whole = Buffer.concat(chunks);
        if (size > 0) {
          request.unshift(whole);
        }
        end(whole);
      }
    };
    request.on("readable", take).on("error", fail).on("close", fail);
  });
}

function read(request: IncomingMessage): Uint8Array | null {
  return request.read() as Uint8Array | null;
}

/** Writes an answer of the middleware. */
export function answer(response: ServerResponse, { body, fields, status }: Reply): void {
  response.statusCode = status;
  for (const name of new Set(fields.map(([name]) => name))) {
    const values = fields.filter(([other]) => other === name).map(([, value]) => value);
    response.setHeader(name, values.length === 1 ? String(values[0]) : values);
  }
  response.end(body);
}

type Callback = (error?: Error | null) => void;

/**
 * Holds the response of a handler back until it is recorded. Its methods are replaced, so the
 * handler and the framework notice nothing.
 *
 * - "held": what is written is gathered.
 * - "deciding": the record is being completed or released.
 * - "open": everything goes to the client.
 * - "over": the client has another answer, and what the handler writes is dropped.
 */
class HeldResponse {
  readonly #gate: Gate;
  readonly #running: Running;
  readonly #response: ServerResponse;
  readonly #original: Methods;
  /** The header fields from before the handler. */
  readonly #outer: ReturnType<ServerResponse["getHeaders"]>;
  #state: "held" | "deciding" | "open" | "over" = "held";
  #chunks: Buffer[] = [];
  #size = 0;
  #hasBegun = false;
  #ended: { readonly callback: Callback | undefined } | undefined;
  #abandoned: ReturnType<typeof setTimeout> | undefined;

  constructor(gate: Gate, running: Running, response: ServerResponse) {
    this.#gate = gate;
    this.#running = running;
    this.#response = response;
    this.#outer = { ...response.getHeaders() };
    this.#original = bound(response);
    this.#replace();
    response.once("close", () => {
      this.#clientLeft();
    });
    response.on("unpipe", () => {
      // A stream has lost its target, and so will not write to its end.
      if (response.destroyed) {
        this.#break();
      }
    });
    running.whenTaken(() => {
      if (this.#state === "held") {
        this.#end(running.lost());
      }
    });
  }

  #replace(): void {
    const response = this.#response;
    const original = this.#original;
    // A header field that comes too late is dropped: the record has the others.
    const inTime =
      <Arguments extends unknown[]>(method: (...given: Arguments) => unknown) =>
      (...given: Arguments) => {
        if (this.#state === "held" || this.#state === "open") {
          method(...given);
        }
        return response;
      };
    Object.assign(response, {
      write: (...given: unknown[]) =>
        this.#state === "open" ? call(original.write, given) : this.#write(given),
      end: (...given: unknown[]) =>
        this.#state === "open" ? call(original.end, given) : this.#finish(given),
      writeHead: (...given: unknown[]) =>
        this.#state === "open" ? call(original.writeHead, given) : this.#writeHead(given),
      flushHeaders: () => {
        if (this.#state === "open") {
          original.flushHeaders();
        }
      },
      destroy: (error?: Error) => {
        if (this.#state === "held" && !response.destroyed) {
          this.#break();
          return response;
        }
        return original.destroy(error);
      },
      setHeader: inTime(original.setHeader),
      appendHeader: inTime(original.appendHeader),
      removeHeader: inTime(original.removeHeader),
    });
    // Frameworks ask this before they answer an error.
    Object.defineProperty(response, "headersSent", {
      configurable: true,
      get: () => this.#hasBegun,
    });
    // Fastify asks this before it goes on from a hook to the handler.
    Object.defineProperty(response, "writableEnded", {
      configurable: true,
      get: () => this.#ended !== undefined,
    });
  }

  #writeHead(given: unknown[]): ServerResponse {
    const response = this.#response;
    const [status, ...others] = given as [number, ...unknown[]];
    const headers = others.pop();
    const message = typeof headers === "string" ? headers : others[0];
    if (this.#state === "held") {
      response.statusCode = status;
      response.statusMessage = typeof message === "string" ? message : "";
      setAll(this.#original, headers);
      this.#hasBegun = true;
    }
    return response;
  }

  #write(given: unknown[]): boolean {
    const { callback, chunk } = readArguments(given);
    this.#hasBegun = true;
    if (callback !== undefined) {
      process.nextTick(callback);
    }
    if (chunk !== undefined && this.#state !== "over" && this.#ended === undefined) {
      this.#chunks.push(chunk);
      this.#size += chunk.length;
    }
    if (this.#state === "held") {
      if (!this.#gate.stores(this.#response.statusCode)) {
        void this.#decide(() => this.#release());
      } else if (this.#size > this.#gate.responseLimit) {
        const head = this.#head();
        void this.#decide(() => this.#running.record({ ...head, notKept: "body-too-large" }));
      }
    }
    // Without this, a large response would be gathered as a whole while it waits.
    return this.#state !== "deciding";
  }

  #finish(given: unknown[]): ServerResponse {
    const { callback, chunk } = readArguments(given);
    if (chunk !== undefined) {
      this.#write([chunk]);
    }
    this.#ended ??= { callback };
    this.#hasBegun = true;
    if (this.#state === "held") {
      const head = this.#head();
      const body = Buffer.concat(this.#chunks);
      void this.#decide(() =>
        this.#gate.stores(head.status) ? this.#running.record({ ...head, body }) : this.#release(),
      );
    }
    return this.#response;
  }

  /** The response will not come to its end. What has run is not run again. */
  #break(): void {
    if (this.#state !== "held") {
      return;
    }
    this.#state = "deciding";
    clearTimeout(this.#abandoned);
    void this.#running.record({ ...this.#head(), notKept: "body-broken" }).then(() => {
      this.#end(problem("response_broken"));
    });
  }

  #head(): Head {
    const headers = Object.entries(this.#response.getHeaders());
    const fields = headers.flatMap(([name, value]): Field[] =>
      [value ?? []].flat().map((one) => [name.toLowerCase(), String(one)]),
    );
    return { status: this.#response.statusCode, fields };
  }

  async #release(): Promise<readonly Field[]> {
    await this.#running.release();
    return [];
  }

  /** Sends what was gathered once the record is completed or released. */
  async #decide(start: () => Promise<readonly Field[]>): Promise<void> {
    // The lease counts as lost as soon as either has started.
    this.#state = "deciding";
    clearTimeout(this.#abandoned);
    const { statusCode } = this.#response;
    const marks = await start();
    // The client must get the status that the record has.
    this.#response.statusCode = statusCode;
    this.#open();
    if (this.#response.destroyed) {
      return;
    }
    try {
      this.#send(marks);
    } catch (error) {
      // What `node:http` refuses to send would have failed in the handler's own call.
      this.#original.destroy(error as Error);
    }
  }

  #send(marks: readonly Field[]): void {
    marks.forEach(([name, value]) => {
      this.#original.setHeader(name, value);
    });
    const chunks = this.#chunks;
    this.#chunks = [];
    if (this.#ended !== undefined) {
      // In one piece, `node:http` adds the length by itself.
      const { callback } = this.#ended;
      this.#original.end(
        Buffer.concat(chunks),
        callback &&
          (() => {
            callback();
          }),
      );
      return;
    }
    if (chunks.map((chunk) => this.#original.write(chunk)).every(Boolean)) {
      this.#response.emit("drain");
    }
  }

  #open(): void {
    this.#state = "open";
    Reflect.deleteProperty(this.#response, "headersSent");
    Reflect.deleteProperty(this.#response, "writableEnded");
  }

  /** Answers in the handler's place. */
  #end(reply: Reply): void {
    const response = this.#response;
    clearTimeout(this.#abandoned);
    this.#chunks = [];
    if (!response.destroyed) {
      this.#open();
      response.getHeaderNames().forEach((name) => {
        this.#original.removeHeader(name);
      });
      setAll(this.#original, this.#outer);
      response.statusMessage = "";
      answer(response, reply);
    }
    this.#state = "over";
  }

  #clientLeft(): void {
    if (this.#state === "held") {
      this.#abandoned = setTimeout(() => {
        if (this.#hasBegun) {
          this.#break();
        } else {
          this.#state = "over";
          this.#running.abandon();
        }
      }, ABANDONED_MS);
      this.#abandoned.unref();
    }
  }
}

const METHODS = [
  "write",
  "end",
  "writeHead",
  "flushHeaders",
  "setHeader",
  "appendHeader",
  "removeHeader",
  "destroy",
] as const;

/** What a handler may call on its response. */
type Methods = Pick<ServerResponse, (typeof METHODS)[number]>;

/** The methods of a response as they are now: an outer middleware may have replaced some. */
function bound(response: ServerResponse): Methods {
  const methods = METHODS.map((name) => [name, response[name].bind(response)] as const);
  return Object.fromEntries(methods) as unknown as Methods;
}

function call<T>(method: (...given: never[]) => T, given: unknown[]): T {
  return method(...(given as never[]));
}

/** Sets header fields in each of the forms that `writeHead` takes. */
function setAll(to: Methods, headers: unknown): void {
  if (Array.isArray(headers)) {
    const flat = headers.flat() as OutgoingHttpHeader[];
    for (let place = 0; place < flat.length; place += 2) {
      to.setHeader(String(flat[place]), flat[place + 1] ?? "");
    }
  } else if (typeof headers === "object" && headers !== null) {
    for (const [name, value] of Object.entries(headers)) {
      if (value !== undefined) {
        to.setHeader(name, value as OutgoingHttpHeader);
      }
    }
  }
}

/** The arguments of `write` and `end`, each of which may be missing. */
function readArguments(given: unknown[]): {
  chunk: Buffer | undefined;
  callback: Callback | undefined;
} {
  const callback = given.find((one): one is Callback => typeof one === "function");
  const [chunk, encoding] = given;
  if (typeof chunk === "string") {
    const named = typeof encoding === "string" ? (encoding as BufferEncoding) : "utf8";
    return { chunk: Buffer.from(chunk, named), callback };
  }
  return { chunk: chunk instanceof Uint8Array ? Buffer.from(chunk) : undefined, callback };
}
