/**
 * `Idempotency-Key` for Fastify 5: a request runs once, and its retries get the same response.
 *
 *     app.addHook("preParsing", idempotency(client, "payments", (request) => request.account));
 *
 * An authentication belongs into an `onRequest` hook, which runs before. The package's README says
 * what is covered, and what each answer means.
 */

import type { IncomingMessage, ServerResponse } from "node:http";

import type { Client } from "./client.js";
import { Gate, type IdempotencyOptions, type MaybePrincipal, Running } from "./idempotency/gate.js";
import { answer, guard } from "./idempotency/node.js";
import type { Reply } from "./idempotency/stored.js";
import type { Lease } from "./lease.js";

export type { IdempotencyOptions, MaybePrincipal };

/** The part of Fastify's request that this hook uses. */
export interface FastifyRequest {
  readonly raw: IncomingMessage;
}

/** The part of Fastify's reply that this hook uses. */
export interface FastifyReply {
  readonly raw: ServerResponse;
  code(status: number): unknown;
  header(name: string, value: string): unknown;
  hijack(): unknown;
  send(body: Uint8Array): unknown;
}

/** The hook of {@link idempotency}, for `preParsing`. */
export interface FastifyIdempotency<R> {
  (request: R, reply: FastifyReply, payload: unknown, next: (error?: Error) => void): void;
  /** Starts no more handlers. Resolves when all running ones have ended and are recorded. */
  drain(): Promise<void>;
  /** The name of the record of a principal's key. */
  nameOf(principal: string, key: string): Promise<{ scope: string; key: string }>;
}

const leases = new WeakMap<object, Lease>();

/** The lease of the request that a handler runs for: its token, and whether it may have run before. */
export function leaseOf(request: FastifyRequest): Lease | undefined {
  return leases.get(request);
}

/**
 * Makes the hook. `service` is the name of the service, which becomes part of the records' scopes.
 * `principal` gives the sender of a request. It must use what an earlier authentication has left in
 * the request, and not what every client can write.
 */
export function idempotency<R extends FastifyRequest>(
  client: Client,
  service: string,
  principal: (request: R) => MaybePrincipal | Promise<MaybePrincipal>,
  options: IdempotencyOptions = {},
): FastifyIdempotency<R> {
  const gate = new Gate(client, service, options);
  const run = async (request: R, reply: FastifyReply, next: () => void) => {
    const admitted = await guard(gate, request.raw, reply.raw, () => principal(request));
    if (admitted instanceof Running) {
      leases.set(request, admitted.lease);
    } else if (admitted !== "pass") {
      send(reply, admitted);
      return;
    }
    next();
  };
  // The hook must not be async. Fastify would go on to the handler unless the answer is written
  // already, and any `onSend` hook may delay that.
  const hook = (request: R, reply: FastifyReply, _: unknown, next: (error?: Error) => void) => {
    run(request, reply, next).catch((error: unknown) => {
      next(error instanceof Error ? error : new Error(String(error)));
    });
  };
  return Object.assign(hook, {
    drain: () => gate.drain(),
    nameOf: (account: string, key: string) => gate.nameOf(account, key),
  });
}

/** Answers in the handler's place. */
function send(reply: FastifyReply, given: Reply): void {
  if (given.fields.some(([name]) => name === "idempotent-replayed")) {
    // The `onSend` hooks have changed this response before it was stored.
    reply.hijack();
    answer(reply.raw, given);
    return;
  }
  reply.code(given.status);
  given.fields.forEach(([name, value]) => reply.header(name, value));
  reply.send(Buffer.from(given.body));
}
