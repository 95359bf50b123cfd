/** A node without sockets. It answers requests as the test decides. */

import { Client, type ClientOptions, type Fetch } from "../src/index.js";

export const AT = { index: 7, slot: 0, term: 2, now_ms: 1000 };
export const ACQUIRED = {
  outcome: "acquired",
  token: 7,
  lease_until_ms: 2000,
  ttl_until_ms: 9000,
  resumed: false,
  took_over: null,
  at: AT,
};
export const REPLAY = {
  outcome: "replay",
  token: 7,
  payload: null,
  completed_ms: 1,
  expires_ms: 2,
  at: AT,
};
export const COMPLETED = {
  outcome: "already_complete",
  token: 7,
  completed_ms: 1,
  expires_ms: 2,
  at: AT,
};
export const RELEASED = { outcome: "released", at: AT };
export const EXTENDED = { outcome: "extended", token: 7, lease_until_ms: 2000, at: AT };
export const IN_PROGRESS = {
  code: "in_progress",
  outcome: "refused",
  retry_after_ms: 1,
  holder: "h",
  token: 8,
  fingerprint_differs: false,
  at: AT,
};
export const TOO_LATE = { code: "too_late", outcome: "refused", at: AT };
export const NOT_FINALIZED = {
  code: "version_not_finalized",
  outcome: "refused",
  detail: "finalize it",
};

export function lost(reason: string): object {
  return { code: "lease_lost", outcome: "refused", reason, current_token: 8, at: AT };
}

/** What becomes of a request: an answer, or how its connection fails. */
export type Step = Response | "lost" | "unsent" | "never";

export function respond(status: number, body: unknown, headers: Record<string, string> = {}): Step {
  return new Response(typeof body === "string" ? body : JSON.stringify(body), { status, headers });
}

/** A request as the node has seen it. */
export interface Seen {
  readonly host: string;
  readonly path: string;
  readonly body: Record<string, unknown>;
  readonly authorization: string | undefined;
}

/** Gives the steps one by one to all but handshakes. After the last one, it grants every request. */
export class Node {
  readonly seen: Seen[] = [];
  readonly steps: Step[];
  /** Whether each command of a batch is answered, and seen, as if it had come alone. */
  splitsBatches = true;
  /** The kinds of the commands of each batch that was split. */
  readonly batches: string[][] = [];
  /** What each node says of its cluster. */
  hello: () => Step = () => respond(200, { cluster_id: "c", incarnation: null });
  answers: Record<string, () => Step | Promise<Step>> = {
    "/v1/acquire": () => respond(200, ACQUIRED),
    "/v1/extend": () => respond(200, EXTENDED),
    "/v1/complete": () => respond(200, COMPLETED),
    "/v1/release": () => respond(200, RELEASED),
    "/v1/abandon": () => respond(200, { outcome: "abandoned", at: AT }),
  };

  constructor(...steps: Step[]) {
    this.steps = steps;
  }

  client(options: ClientOptions & { endpoints?: string } = {}): Client {
    const { endpoints = "a:1,b:1", ...others } = options;
    return new Client(endpoints, { fetch: this.fetch, holder: "test", ...others });
  }

  /** The bodies of the requests to a path. */
  bodies(path: string): Record<string, unknown>[] {
    return this.seen.filter((seen) => seen.path === path).map((seen) => seen.body);
  }

  readonly fetch: Fetch = async (url, init) => {
    const { body, headers, signal } = init;
    const { host, pathname: path } = new URL(url);
    if (path === "/v1/cluster") {
      return this.#carryOut(this.hello(), signal);
    }
    // A client asks this whenever a response is overdue, as on a busy machine.
    if (path === "/livez" && this.steps.length === 0 && !(path in this.answers)) {
      return new Response();
    }
    const read = (body === undefined ? {} : JSON.parse(body)) as Record<string, unknown>;
    if (path === "/v1/batch" && this.splitsBatches && this.steps.length === 0) {
      return this.#split(url, read["commands"] as Record<string, object>[], init);
    }
    this.seen.push({ host, path, body: read, authorization: headers["authorization"] });
    const step = this.steps.shift() ?? (await this.answers[path]?.()) ?? respond(404, {});
    return this.#carryOut(step, signal);
  };

  async #split(url: string, commands: Record<string, object>[], init: Parameters<Fetch>[1]) {
    const named = commands.flatMap((command) => Object.entries(command));
    this.batches.push(named.map(([name]) => name));
    const results = named.map(async ([name, fields]) => {
      const alone = { ...init, body: JSON.stringify(fields) };
      const answer = await this.fetch(url.replace("batch", name), alone);
      return { status: answer.status, body: await new Response(answer.body).json() };
    });
    return Response.json({ results: await Promise.all(results) });
  }

  async #carryOut(step: Step, signal: AbortSignal): Promise<Response> {
    if (step === "never") {
      return new Promise((_, reject) => {
        signal.addEventListener("abort", () => {
          reject(signal.reason as Error);
        });
      });
    }
    if (step === "lost") {
      throw new TypeError("fetch failed", { cause: { code: "ECONNRESET", message: "cut" } });
    }
    if (step === "unsent") {
      const cause = { code: "ECONNREFUSED", syscall: "connect", message: "refused" };
      throw new TypeError("fetch failed", { cause });
    }
    return step;
  }
}

/** A node with one record. It replays what it was completed with. */
export function remembering(): Node {
  const node = new Node();
  node.answers["/v1/acquire"] = () => {
    const [first] = node.bodies("/v1/complete");
    const payload = { type: null, ...(first?.["payload"] as object) };
    return respond(200, first === undefined ? ACQUIRED : { ...REPLAY, payload });
  };
  return node;
}

/** How the leases of a node have ended. */
export function endingAt(node: Node): string {
  const commands = node.seen.map(({ path }) => path.slice("/v1/".length));
  return commands.filter((name) => !["acquire", "extend"].includes(name)).join() || "keep";
}
