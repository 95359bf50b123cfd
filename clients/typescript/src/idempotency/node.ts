/** Requests and responses of `node:http`, on which Express and Fastify stand. */

import type { IncomingMessage, ServerResponse } from "node:http";

import type { RequestGuard, RequestHead, Template } from "./request-guard.js";
import type { Running } from "./running.js";
import { onDisconnect } from "./socket.js";
import type { Field, Reply } from "./stored.js";

type Body = Uint8Array | "too large" | "broken";

export function headOf(raw: IncomingMessage & { originalUrl?: string }): RequestHead {
  return {
    method: raw.method ?? "",
    // Express removes the path of a router from `url`.
    target: raw.originalUrl ?? raw.url ?? "",
    field: (name) => raw.headers[name]?.toString(),
  };
}

/** Admits a covered request. `request` is the framework's form of `raw`. */
export async function admit<R>(
  guard: RequestGuard<R>,
  request: R,
  raw: IncomingMessage,
  response: ServerResponse,
  template: Template,
): Promise<"pass" | Reply | Running> {
  const gone = new AbortController();
  const leave = () => {
    gone.abort();
  };
  if (response.destroyed || response.writableEnded) {
    leave();
  }
  response.once("close", leave);
  const unwatch = onDisconnect(raw.socket, leave);
  try {
    return await guard.admit({
      ...headOf(raw),
      request,
      template,
      read: (limit) => readBody(raw, limit),
      gone: gone.signal,
    });
  } finally {
    response.off("close", leave);
    unwatch();
  }
}

/** Reads the body of a request, and puts it back for the parser that comes after. */
async function readBody(request: IncomingMessage, limit: number): Promise<Body> {
  const { rawBody, _readableState: state } = request as IncomingMessage & {
    rawBody?: unknown;
    // `complete` would be public. But requests that are injected or adapted do not keep it.
    _readableState: { ended: boolean };
  };
  if (rawBody instanceof Uint8Array) {
    return rawBody;
  }
  if (request.readableDidRead) {
    throw new Error(
      "the body was read before: put the idempotency middleware before the body parser, or " +
        "leave the bytes in request.rawBody",
    );
  }
  const length = Number(request.headers["content-length"]);
  if (length > limit) {
    return "too large";
  }
  // A read at the end of an empty stream would emit the end, for which the parser then waits.
  if (length === 0 || (state.ended && request.readableLength === 0)) {
    return new Uint8Array();
  }
  if (request.destroyed) {
    return "broken";
  }
  return new Promise((resolve) => {
    const encoding = request.readableEncoding ?? undefined;
    const chunks: Uint8Array[] = [];
    let size = 0;
    const end = (result: Body) => {
      request.off("readable", take).off("error", fail).off("close", fail);
      resolve(result);
    };
    const fail = () => {
      end("broken");
    };
    const take = () => {
      while (request.readableLength > 0) {
        const read = request.read() as Uint8Array | string;
        const chunk = typeof read === "string" ? Buffer.from(read, encoding) : read;
        chunks.push(chunk);
        size += chunk.length;
      }
      if (size > limit) {
        // The rest must be read, or the connection takes no further request.
        end("too large");
        request.resume();
      } else if (state.ended || size === length) {
        // The stream has not emitted its end yet, and so takes its bytes back.
        const whole = Buffer.concat(chunks);
        if (size > 0) {
          request.unshift(encoding === undefined ? whole : whole.toString(encoding), encoding);
        }
        end(whole);
      }
    };
    request.on("readable", take).on("error", fail).on("close", fail);
  });
}

/** Header fields as `getHeaders` gives them. */
export type HeaderMap = Record<string, string | number | readonly string[] | undefined>;

export function toFields(headers: HeaderMap): Field[] {
  return Object.entries(headers).flatMap(([name, value]) =>
    [value ?? []].flat().map((one): Field => [name.toLowerCase(), String(one)]),
  );
}

/** Sets header fields. They replace those with the same name. */
export function setFields(response: ServerResponse, fields: readonly Field[]): void {
  for (const name of new Set(fields.map(([name]) => name))) {
    const values = fields.filter(([other]) => other === name).map(([, value]) => value);
    response.setHeader(name, values.length === 1 ? String(values[0]) : values);
  }
}

/** Writes an answer of the middleware. */
export function answer(response: ServerResponse, { body, fields, status }: Reply): void {
  response.statusCode = status;
  setFields(response, fields);
  response.end(Buffer.from(body));
}
