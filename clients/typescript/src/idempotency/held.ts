/** Holds a response of `node:http` back until it is recorded. */

import { ServerResponse } from "node:http";

import { answer, setFields, toFields } from "./node.js";
import type { Result, Running } from "./running.js";
import { type Field, type Head, type Reply, withoutOuter } from "./stored.js";

/**
 * How long a handler may still take when its client has gone. `node:http` does not tell when a
 * handler ends without an answer, and its heartbeats would keep the record for ever.
 */
const UNANSWERED_MS = 300_000;

const METHODS = [
  "write",
  "end",
  "writeHead",
  "_implicitHeader",
  "flushHeaders",
  "setHeader",
  "appendHeader",
  "removeHeader",
  "destroy",
] as const;
type Name = (typeof METHODS)[number];
type Methods = Record<Name, (...given: unknown[]) => unknown>;

/** For a framework that keeps header fields outside of the response. */
export interface Framework {
  /** The fields from before the handler. */
  readonly outer: readonly Field[];
  /** Those of the handler, from all that are sent. */
  select(sent: readonly Field[]): readonly Field[];
}

/**
 * The methods of the response are replaced, so that the handler and the framework notice nothing. A
 * response without a socket, the model, is given the same head, and throws what the real one would.
 *
 * - "held": what is written is gathered.
 * - "deciding": the lease is being ended.
 * - "open": everything goes to the client.
 * - "over": the client has another answer, and what the handler writes is dropped.
 */
export class HeldResponse {
  readonly #running: Running;
  readonly #response: ServerResponse;
  readonly #framework: Framework | undefined;
  /** The methods as they were: an outer middleware may have replaced some. */
  readonly #original = {} as Methods;
  readonly #model: Methods;
  readonly #outer: readonly Field[];
  #state: "held" | "deciding" | "open" | "over" = "held";
  /** It cannot change once the handler has begun to write. */
  #head: (Head & { readonly message: string }) | undefined;
  #chunks: Buffer[] = [];
  #size = 0;
  /** The calls that the real response is still to get, in order. */
  #calls: [Name, ...unknown[]][] = [];
  #hasEnded = false;
  #isImplicit = false;
  #mustDrain = false;
  #unanswered: ReturnType<typeof setTimeout> | undefined;

  constructor(running: Running, response: ServerResponse, framework?: Framework) {
    this.#running = running;
    this.#response = response;
    this.#framework = framework;
    this.#model = new ServerResponse(response.req) as unknown as Methods;
    this.#outer = framework?.outer ?? toFields(response.getHeaders());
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
        this.#answer(running.lost());
      }
    });
  }

  #replace(): void {
    const response = this.#response;
    const methods = response as unknown as Partial<Methods>;
    for (const name of METHODS) {
      const original = methods[name]?.bind(response) ?? (() => undefined);
      this.#original[name] = original;
      methods[name] = (...given) =>
        this.#state === "open" ? original(...given) : this.#intercept(name, given);
    }
    Object.defineProperties(response, {
      // Frameworks ask this before they answer an error.
      headersSent: { configurable: true, get: () => this.#head !== undefined },
      // Fastify asks this before it goes on from a hook to the handler.
      writableEnded: { configurable: true, get: () => this.#hasEnded },
    });
  }

  #intercept(name: Name, given: unknown[]): unknown {
    const response = this.#response;
    if (this.#state === "over" && name !== "destroy") {
      later(given);
      return name === "write" || response;
    }
    switch (name) {
      case "write":
      case "end":
        return this.#write(name, given);
      case "writeHead":
        this.#writeHead(given);
        return response;
      case "flushHeaders":
      case "_implicitHeader":
        this.#begin(false);
        return undefined;
      case "destroy":
        if (this.#state === "held" && !response.destroyed) {
          this.#break();
        } else if (this.#state === "deciding" && !response.destroyed) {
          this.#calls.push([name, ...given]);
        } else {
          this.#original.destroy(...given);
        }
        return response;
      default:
        return (this.#head === undefined ? this.#original : this.#model)[name](...given);
    }
  }

  /** Fixes the head through `writeHead`, to which an inner middleware may listen. */
  #begin(isImplicit: boolean): void {
    if (this.#head === undefined) {
      this.#isImplicit = isImplicit;
      try {
        this.#response.writeHead(this.#response.statusCode);
      } finally {
        this.#isImplicit = false;
      }
    }
  }

  #writeHead(given: unknown[]): void {
    const response = this.#response;
    const model = this.#model as unknown as ServerResponse;
    model.statusMessage = response.statusMessage;
    this.#model.writeHead(...given);
    const headers = typeof given[1] === "string" ? given[2] : (given[2] ?? given[1]);
    const named = new Set<string>();
    for (const [name, value] of pairsOf(headers)) {
      const isRepeated = named.has(name.toLowerCase());
      this.#original.setHeader(name, isRepeated ? [response.getHeader(name), value].flat() : value);
      named.add(name.toLowerCase());
    }
    const { statusCode: status, statusMessage: message } = model;
    Object.assign(response, { statusCode: status, statusMessage: message });
    this.#head = { status, message, fields: toFields(response.getHeaders()) };
    // An `end` that writes the head by itself adds the length of the body.
    if (!this.#isImplicit) {
      this.#calls.push(["writeHead", status]);
    }
  }

  #write(name: "write" | "end", given: unknown[]): unknown {
    const [data, encoding] = given;
    const isEnd = name === "end";
    if (this.#hasEnded) {
      this.#calls.push([name, ...given]);
      return isEnd && this.#response;
    }
    let chunk = Buffer.alloc(0);
    if (typeof data === "string") {
      chunk = Buffer.from(data, typeof encoding === "string" ? (encoding as "utf8") : "utf8");
    } else if (data instanceof Uint8Array) {
      chunk = Buffer.from(data);
    } else if (!isEnd || (Boolean(data) && typeof data !== "function")) {
      return this.#model.write(data);
    }
    this.#begin(true);
    this.#size += chunk.length;
    // The handler may use its bytes again after the callback, for which it may wait.
    const copied = given.map((one) => (one instanceof Uint8Array ? chunk : one));
    this.#calls.push([name, ...copied.filter((one) => isEnd || typeof one !== "function")]);
    this.#hasEnded = isEnd;
    if (this.#state === "held") {
      this.#chunks.push(chunk);
      if (this.#size > this.#running.limit) {
        void this.#decide({ ...this.#ownHead(), notKept: "body-too-large" });
      } else if (isEnd) {
        void this.#decide({ ...this.#ownHead(), body: Buffer.concat(this.#chunks) });
      }
    }
    if (isEnd) {
      return this.#response;
    }
    later(given);
    // Without this, a large response would be gathered as a whole while it waits.
    this.#mustDrain = this.#state === "deciding";
    return !this.#mustDrain;
  }

  /** The head, without the fields of outer middleware. */
  #ownHead(): Head {
    const { fields, status } = this.#head ?? { status: this.#response.statusCode, fields: [] };
    return { status, fields: withoutOuter(this.#framework?.select(fields) ?? fields, this.#outer) };
  }

  #conclude(result: Result): Promise<readonly Field[]> {
    this.#state = "deciding";
    this.#chunks = [];
    clearTimeout(this.#unanswered);
    return this.#running.conclude(result);
  }

  /** The response will not come to its end. What has run is not run again. */
  #break(): void {
    if (this.#state === "held") {
      void this.#conclude({ ...this.#ownHead(), notKept: "body-broken" }).then(() => {
        this.#answer(this.#running.broken());
      });
    }
  }

  /** Sends what was gathered once the lease has ended. */
  async #decide(result: Result): Promise<void> {
    const response = this.#response;
    const marks = await this.#conclude(result);
    // The client must get the status that the record has.
    Object.assign(response, { statusCode: result.status, statusMessage: this.#head?.message });
    this.#open();
    try {
      setFields(response, marks);
      for (const [name, ...given] of this.#calls.splice(0)) {
        this.#original[name](...given);
      }
    } catch (error) {
      // The handler's own call, which would have thrown this, has returned.
      this.#original.destroy(error);
    }
    if (this.#mustDrain && !this.#hasEnded && !response.writableNeedDrain) {
      response.emit("drain");
    }
  }

  #open(): void {
    this.#state = "open";
    Reflect.deleteProperty(this.#response, "headersSent");
    Reflect.deleteProperty(this.#response, "writableEnded");
    // What has wrapped this method since has seen the head already.
    Object.assign(this.#response, { writeHead: this.#original.writeHead });
  }

  /** Answers in the handler's place. */
  #answer(reply: Reply): void {
    const response = this.#response;
    const { end, writeHead } = response as unknown as Methods;
    clearTimeout(this.#unanswered);
    this.#chunks = [];
    this.#calls = [];
    if (!response.destroyed) {
      this.#open();
      response.getHeaderNames().forEach((name) => this.#original.removeHeader(name));
      setFields(response, this.#outer);
      // An inner middleware, such as one that compresses, has no part in this answer.
      Object.assign(response, { statusMessage: "", end: this.#original.end });
      answer(response, reply);
      Object.assign(response, { end, writeHead });
    }
    this.#state = "over";
  }

  #clientLeft(): void {
    if (this.#state === "held") {
      this.#unanswered = setTimeout(() => {
        if (this.#head === undefined) {
          this.#state = "over";
          this.#running.giveUp();
        } else {
          this.#break();
        }
      }, UNANSWERED_MS).unref();
    }
  }
}

/** Calls the callback among the arguments of a call, as if its bytes were sent. */
function later(given: readonly unknown[]): void {
  const callback = given.find((one) => typeof one === "function");
  if (callback !== undefined) {
    process.nextTick(callback);
  }
}

/** Header fields in each of the forms that `writeHead` takes. */
function pairsOf(headers: unknown): [string, unknown][] {
  if (!Array.isArray(headers)) {
    return Object.entries(headers ?? {});
  }
  const list: unknown[] = headers;
  return Array.isArray(list[0])
    ? (list as [string, unknown][])
    : list.flatMap((name, place): [string, unknown][] =>
        place % 2 === 0 ? [[String(name), list[place + 1]]] : [],
      );
}
