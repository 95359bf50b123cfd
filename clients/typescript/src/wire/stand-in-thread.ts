/**
 * The thread that sends heartbeats while the event loop of a holder is blocked: see `stand-in.ts`.
 *
 * It is started from the source text of {@link standIn}, so that it survives a bundler. That function
 * must not use anything else of this module. Inside it are only methods and unnamed functions: to
 * keep the name of any other, esbuild calls a helper that the thread would lack.
 */

/** Where the parts of a slot are: in 32-bit words, in doubles, and in bytes. */
export const SLOT = {
  bytes: 1600,
  /** Word: a number that is new for each lease, or 0 if the slot is free. It is written last. */
  serial: 0,
  /** Word: the serial of the lease to which `renewedAt` belongs. */
  renewed: 1,
  /** Word: the id of the {@link Target}. */
  target: 2,
  /** Word: the bytes of the name. */
  length: 3,
  token: 2,
  leaseMs: 3,
  /** Double: the time before the holder's last send that was answered. */
  sentAt: 4,
  /** Double: the same for the thread. */
  renewedAt: 5,
  /** Byte: scope and key in UTF-8, with a line feed between them. */
  name: 48,
} as const;

/** The thread steps in when this part of a lease has passed. The holder's turn is at a third. */
export const OVERDUE_PART = 0.5;

/** How to reach a cluster. */
export interface Target {
  readonly addresses: readonly string[];
  readonly clusterId: string | undefined;
  readonly incarnation: string | null | undefined;
  readonly ca: string | undefined;
  readonly credential: string | undefined;
  readonly sendTimeoutMs: number;
}

export type Message =
  | { readonly page: SharedArrayBuffer }
  | { readonly id: number; readonly target: Target }
  | { readonly lookAt: number };

export interface Setup {
  readonly slot: typeof SLOT;
  readonly overduePart: number;
  /** One double: the clock of leases, less `process.hrtime` in milliseconds. */
  readonly offset: Float64Array;
}

export function standIn(): void {
  const threads = process.getBuiltinModule("node:worker_threads");
  const { offset, overduePart, slot } = threads.workerData as Setup;
  const slots: { words: Int32Array; doubles: Float64Array; name: Buffer; restsUntil: number }[] =
    [];
  const targets = new Map<number, Target>();
  /** How many sends to each target have failed. This chooses its address. */
  const turns = new Map<number, number>();
  let [timer, looksAt] = [undefined as NodeJS.Timeout | undefined, Infinity];

  interface Beat {
    readonly held: (typeof slots)[number];
    readonly serial: number;
    readonly extend: { scope: string; key: string; token: number; lease_ms: number };
  }

  const thread = {
    now(): number {
      return Number(process.hrtime.bigint()) / 1e6 + (offset[0] ?? 0);
    },

    lookAt(time: number): void {
      if (time < looksAt) {
        looksAt = time;
        clearTimeout(timer);
        timer = setTimeout(
          () => {
            thread.look();
          },
          Math.max(1, time - thread.now()),
        );
      }
    },

    look(): void {
      const [time, due] = [thread.now(), new Map<number, Beat[]>()];
      let next = Infinity;
      for (const held of slots) {
        const { doubles, words } = held;
        const serial = Atomics.load(words, slot.serial);
        if (serial === 0) {
          continue;
        }
        const [token = 0, leaseMs = 0] = [doubles[slot.token], doubles[slot.leaseMs]];
        const isMine = words[slot.renewed] === serial;
        const last = Math.max(
          doubles[slot.sentAt] ?? 0,
          isMine ? (doubles[slot.renewedAt] ?? 0) : 0,
        );
        const at = Math.max(last + leaseMs * overduePart, held.restsUntil);
        if (at > time) {
          next = Math.min(next, at);
          continue;
        }
        const [scope = "", key = ""] = held.name
          .toString("utf8", 0, words[slot.length])
          .split("\n");
        const id = words[slot.target] ?? 0;
        // Else the slot has got another lease meanwhile, and its holder asks for a look.
        if (Atomics.load(words, slot.serial) === serial) {
          held.restsUntil = Infinity;
          const beats = due.get(id) ?? [];
          beats.push({ held, serial, extend: { scope, key, token, lease_ms: leaseMs } });
          due.set(id, beats);
        }
      }
      looksAt = Infinity;
      thread.lookAt(next);
      due.forEach((beats, id) => void thread.renew(id, beats));
    },

    async renew(id: number, beats: Beat[]): Promise<void> {
      const target = targets.get(id);
      const leaseMs = beats.reduce(
        (least, beat) => Math.min(least, beat.extend.lease_ms),
        Infinity,
      );
      const turn = turns.get(id) ?? 0;
      try {
        const address = target?.addresses[turn % target.addresses.length];
        if (target === undefined || address === undefined) {
          return;
        }
        const budgetMs = Math.min(target.sendTimeoutMs, leaseMs / 4);
        const hello = await thread.ask(target, `${address}/v1/cluster`, budgetMs);
        const isOurs =
          hello["cluster_id"] === target.clusterId &&
          (hello["incarnation"] ?? null) === target.incarnation;
        if (!isOurs && hello["code"] !== "permission_denied") {
          throw new Error("no token goes to another cluster");
        }
        for (let start = 0; start < beats.length; start += 128) {
          const batch = beats
            .slice(start, start + 128)
            .filter(({ held, serial }) => Atomics.load(held.words, slot.serial) === serial);
          if (batch.length === 0) {
            continue;
          }
          const sentAt = thread.now();
          const body = JSON.stringify({ commands: batch.map(({ extend }) => ({ extend })) });
          const { results } = await thread.ask(target, `${address}/v1/batch`, budgetMs, body);
          batch.forEach(({ held, serial }, place) => {
            if ((results as { body: { outcome: string } }[])[place]?.body.outcome === "extended") {
              held.doubles[slot.renewedAt] = sentAt;
              Atomics.store(held.words, slot.renewed, serial);
            }
          });
        }
      } catch {
        // The holder tells of a loss when its event loop runs again.
        turns.set(id, turn + 1);
      } finally {
        const restsUntil = thread.now() + Math.min(Math.max(5, leaseMs / 20), 500);
        beats.forEach(({ held }) => (held.restsUntil = restsUntil));
        thread.lookAt(restsUntil);
      }
    },

    async ask(target: Target, url: string, budgetMs: number, body?: string) {
      const http = process.getBuiltinModule(url.startsWith("https:") ? "node:https" : "node:http");
      const text = await new Promise<string>((resolve, reject) => {
        const options = {
          method: body === undefined ? "GET" : "POST",
          headers: {
            "content-type": "application/json",
            ...(target.credential !== undefined && {
              authorization: `Bearer ${target.credential}`,
            }),
          },
          signal: AbortSignal.timeout(Math.ceil(budgetMs)),
          ...(target.ca !== undefined && { ca: target.ca }),
        };
        const request = (http as typeof import("node:https")).request(url, options, (response) => {
          process.getBuiltinModule("node:stream/consumers").text(response).then(resolve, reject);
        });
        request.on("error", reject).end(body);
      });
      return JSON.parse(text) as Record<string, unknown>;
    },
  };

  threads.parentPort?.on("message", (message: Message) => {
    if ("page" in message) {
      for (let start = 0; start < message.page.byteLength; start += slot.bytes) {
        slots.push({
          words: new Int32Array(message.page, start, slot.name / 4),
          doubles: new Float64Array(message.page, start, slot.name / 8),
          name: Buffer.from(message.page, start + slot.name, slot.bytes - slot.name),
          restsUntil: 0,
        });
      }
      thread.lookAt(0);
    } else if ("target" in message) {
      targets.set(message.id, message.target);
    } else {
      thread.lookAt(message.lookAt);
    }
  });
}
