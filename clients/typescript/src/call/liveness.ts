/**
 * A frozen node keeps its connections open, so a request that waits there looks like a held record.
 * Probes tell the two apart.
 */

import { isolatesRequests } from "../value/platform.js";
import type { Address, Route } from "./route.js";
import type { Answered, Failed } from "./send.js";
import { type Timer, later, within } from "./timers.js";

/** The least time between two probes of a node. */
const INTERVAL_MS = 1000;
/** How long a waiter's next node may take to answer before the others are probed too. */
const HEAD_START_MS = 250;
/** Longer than the pause that a node without a leader asks for, so that such a node is preferred. */
const SILENT_REST_MS = 3000;

/** A node that may get a request next is asked for its cluster, as before a first request. */
type Path = "/livez" | "/v1/cluster";

interface Probe {
  readonly sentAt: number;
  /** The time of the first in an unbroken series of unanswered probes. */
  readonly silentSince: number;
  readonly answer: Promise<Answered | Failed>;
}

export interface Prober {
  readonly dialTimeoutMs: number;
  /** How often one failed probe ends a wait although no other node is known to be better. */
  readonly silenceMs: number;
  get(address: Address, path: Path, budgetMs: number): Promise<Answered | Failed>;
  /** Tries an endpoint as an RPC port, and tells the route its HTTP address. */
  introduce(endpoint: Address): Promise<boolean>;
}

export class Probes {
  readonly #latest = new Map<Address, Probe>();
  readonly #heardAt = new Map<Address, number>();
  /** The leader that each node has last named. */
  readonly #named = new Map<Address, string>();
  readonly #intervalMs: number;

  constructor(
    private readonly route: Route,
    private readonly prober: Prober,
  ) {
    // Where requests cannot share a probe, each one also counts against a small quota.
    this.#intervalMs = Math.min(isolatesRequests ? Infinity : INTERVAL_MS, prober.silenceMs);
  }

  noteLeader(address: Address, leader: string): void {
    this.#named.set(address, leader);
  }

  leaderOf(address: Address): string | undefined {
    return this.#named.get(address);
  }

  /**
   * Gives a request up if its node is silent, and the leader has changed. Leaving puts the request's
   * outcome in doubt, so a short stall of a node, a gateway or a link is no reason by itself.
   */
  watch(address: Address, giveUp: () => void): Timer {
    const { silenceMs } = this.prober;
    let decidesAt = performance.now() + silenceMs;
    let timer: Timer | undefined;
    const look = () => {
      const [probe, now] = [this.#probe(address, "/livez"), performance.now()];
      timer = later(look, probe.sentAt + this.#intervalMs - now);
      if (now >= decidesAt) {
        decidesAt = now + silenceMs;
        void probe.answer.then(({ kind }) => {
          if (kind === "failed" && timer !== undefined) {
            giveUp();
          }
        });
      }
      if (this.#isSilent(address, probe)) {
        const hasOtherLeader = ({ leader }: Answered) =>
          leader !== undefined &&
          leader !== this.#named.get(address) &&
          !address.endsWith(`//${leader}`);
        void this.#findOther(address, "/livez", hasOtherLeader).then((other) => {
          if (other !== undefined && timer !== undefined && this.#isSilent(address, probe)) {
            this.route.prefer(other, address, SILENT_REST_MS);
            giveUp();
          }
        });
      }
    };
    timer = later(look, this.#intervalMs);
    return {
      cancel: () => {
        timer?.cancel();
        timer = undefined;
      },
    };
  }

  /** Turns the route away from its next node, if that does not answer and another one does. */
  async avoidSilent(): Promise<void> {
    if (this.route.endpoints().length === 1) {
      return;
    }
    const address = this.route.pick();
    const { answer, sentAt } = this.#probe(address, "/v1/cluster");
    const answersWithin = async (ms: number) =>
      (await within(answer, ms, undefined))?.kind === "answered";
    if (!(await answersWithin(sentAt + HEAD_START_MS - performance.now()))) {
      const other = await this.#findOther(address, "/v1/cluster", () => true);
      if (other !== undefined && !(await answersWithin(0))) {
        this.route.prefer(other, address, SILENT_REST_MS);
      }
    }
  }

  /** The node's probe of this second. */
  #probe(address: Address, path: Path): Probe {
    const [last, sentAt] = [this.#latest.get(address), performance.now()];
    const ageMs = sentAt - (last?.sentAt ?? -Infinity);
    if (last !== undefined && ageMs < this.#intervalMs && !isolatesRequests) {
      return last;
    }
    const continues =
      last !== undefined && ageMs < 3 * INTERVAL_MS && !this.#wasHeard(address, last);
    const answer = this.prober.get(address, path, 2 * this.prober.dialTimeoutMs).then((event) => {
      if (event.kind === "answered") {
        this.#heardAt.set(address, performance.now());
      }
      return event;
    });
    const probe = { sentAt, silentSince: continues ? last.silentSince : sentAt, answer };
    this.#latest.set(address, probe);
    return probe;
  }

  #wasHeard(address: Address, { silentSince }: Probe): boolean {
    return (this.#heardAt.get(address) ?? -Infinity) >= silentSince;
  }

  #isSilent(address: Address, probe: Probe): boolean {
    const silentMs = performance.now() - probe.silentSince;
    return !this.#wasHeard(address, probe) && silentMs >= this.prober.dialTimeoutMs;
  }

  /** Probes all endpoints but one, and returns the first whose answer fits. */
  #findOther(
    except: Address,
    path: Path,
    fits: (answer: Answered) => boolean,
  ): Promise<Address | undefined> {
    const ask = async (endpoint: Address): Promise<Address> => {
      const address = this.route.httpOf(endpoint);
      const answer = address === except ? undefined : await this.#probe(address, path).answer;
      if (answer?.kind === "answered" && fits(answer)) {
        return endpoint;
      }
      const mayBeRpc = answer?.kind === "failed" && answer.isNoHttp === true;
      if (mayBeRpc && address === endpoint && (await this.prober.introduce(endpoint))) {
        return ask(endpoint);
      }
      throw new Error(`${address} is no better`);
    };
    const found = Promise.any(this.route.endpoints().map(ask)).catch(() => undefined);
    return within(found, INTERVAL_MS, undefined);
  }
}
