/**
 * The rules for when a request without a response leaves its node. They do no I/O: see `monitor.ts`.
 *
 * A delay alone never causes a second write, because that would slow a slow cluster further. A request
 * leaves only if the leader has changed and a later request has overtaken it, or if its node is silent
 * while another node responds.
 */

import { type Address, hostAndPort } from "./route.js";

/** A response is overdue after 1.5 times the last response's time, within these bounds. */
export const OVERDUE_MIN_MS = 250;
const OVERDUE_MAX_MS = 1000;
/** The pause between two questions grows with the age of the request, within these bounds. */
const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 1000;
/** The maximum number of unanswered questions to one peer. */
const MAX_QUESTIONS = 4;
/** The minimum time that a peer gets to respond to a probe. */
const ALLOWANCE_MS = 400;
/** The age at which a wait is assumed to be for a held record. */
const PARKED_MS = 800;
/** How long nodes may still name the previous leader. The header has no term. */
const RETURN_MS = 5000;
/** How long after an incident or a leader change a load balancer may still choose a frozen node. */
const DISTRUST_MS = 60_000;
/** How long the home node gets to hand a request back after a leader change. */
const HOME_STAY_MS = 1000;
/** The time between two looks at an overdue request or a dial. */
export const LOOK_MS = 25;
/** How late a look must be to show that the event loop has stalled. */
const STALL_MS = 50;
/** Bounds the memory for names whose addresses keep changing. */
const FORGET_MS = 600_000;

/** The other end of a connection. `ip` is empty unless the client has resolved a name. */
export interface Peer {
  readonly address: Address;
  readonly ip: string;
}

/**
 * - "waiting": the node may hold the request until the record changes.
 * - "unrepeatable": it can leave only a slow dial.
 * - "probe": it is not a command. If a call waits for it, it counts as a dial.
 */
export type Kind = "repeatable" | "waiting" | "unrepeatable" | "probe";

/** What the rules know of a request. */
export interface Progress extends Peer {
  readonly kind: Kind;
  readonly isSent: boolean;
  /** Whether it goes to the node of the client's region. */
  readonly isHome?: boolean;
  /** The start of the dial, and then the send. */
  readonly since: number;
  /** For how long its connection had been idle at the send. Infinity if it has never responded. */
  readonly idleMs: number;
}

/** After "inquire", the request stays, and questions may be due. */
export type Verdict = "stay" | "inquire" | "slow_dial" | "old_leader" | "silent";

/** A peer that has been overdue. */
interface Suspect {
  overdueAt: number;
  /** Whether it has not responded since `overdueAt`. */
  isDemoted: boolean;
  /** The first probe since its last response, or Infinity. */
  firstProbeAt: number;
  lastProbeAt: number;
  /** When a call found it silent, or -Infinity. */
  silentAt: number;
}

export class Overdue {
  /** The address that has responded to the latest request that has a response. */
  responder: Address = "";
  /** When that request was sent. */
  #respondedTo = -Infinity;
  /** When the latest dial that has succeeded began. */
  #dialledAt = -Infinity;
  #lastTookMs = 0;
  #leader = "";
  #previous = "";
  #namedAt = -Infinity;
  /** When a response last named another leader, also if that was a return. */
  #renamedAt = -Infinity;
  #changedAt = -Infinity;
  /** When a request last showed that older connections may lead to the replaced leader. */
  #droppedAt = -Infinity;
  #incidentAt = -Infinity;
  #askedAt = -Infinity;
  #turn = 0;
  readonly #setupMs = new Map<Address, number>();
  readonly #ips = new Map<Address, readonly string[]>();
  readonly #suspects = new Map<string, Suspect>();
  readonly #asking = new Map<string, number>();
  /** The addresses whose last command failed. They may be cut off, so their dials cannot win. */
  readonly #failing = new Set<Address>();

  constructor(private readonly hasRegion: boolean) {}

  /** Notes how long the setup of a connection has taken, including its first response. */
  connected(address: Address, tookMs: number): void {
    this.#setupMs.set(address, tookMs);
  }

  /** Notes the status of the response to a command. */
  served(address: Address, status: number): void {
    this.#failing[status >= 500 ? "add" : "delete"](address);
  }

  /** Notes any response of the cluster. If the leader has changed, returns the previous one. */
  responded(request: Progress, named: string | undefined, now: number): string | undefined {
    const { address, kind, since } = request;
    const suspect = this.#suspects.size > 0 ? this.#suspects.get(keyOf(request)) : undefined;
    if (suspect !== undefined) {
      [suspect.isDemoted, suspect.firstProbeAt, suspect.silentAt] = [false, Infinity, -Infinity];
    }
    if (kind === "repeatable") {
      this.#lastTookMs = now - since;
    } else if (kind === "probe" && request.idleMs === Infinity && !this.#failing.has(address)) {
      this.#dialledAt = Math.max(this.#dialledAt, since);
    }
    if (since >= this.#respondedTo) {
      this.responder = address;
      this.#respondedTo = since;
    }
    if (named === undefined || since < this.#namedAt) {
      return undefined;
    }
    this.#namedAt = since;
    const leader = named === this.#leader ? named : named.toLowerCase();
    if (leader === this.#leader) {
      return undefined;
    }
    const isReturn = leader === this.#previous && now - this.#renamedAt < RETURN_MS;
    [this.#leader, this.#previous, this.#renamedAt] = [leader, this.#leader, now];
    if (isReturn || this.#previous === "") {
      return undefined;
    }
    this.#changedAt = now;
    return this.#previous;
  }

  /**
   * Notes the verdict "old_leader". At the first one after a change, returns for how long a connection
   * must have been idle to be closed: behind a load balancer, it may lead to the replaced leader.
   */
  leftOldLeader(now: number): number | undefined {
    if (this.#droppedAt >= this.#changedAt) {
      return undefined;
    }
    this.#droppedAt = this.#incidentAt = now;
    return now - this.#changedAt;
  }

  /** Whether a new connection may lead to a frozen node, and so must respond before it gets a command. */
  distrusts(address: Address, now: number): boolean {
    return now - this.#incidentAt < DISTRUST_MS && !this.leads({ address, ip: "" });
  }

  /** Makes later dials try this address of a name last, until it responds. */
  demote(peer: Peer, now: number): void {
    this.#suspect(peer, now);
  }

  /** Notes the addresses of a name, and returns them in the order in which to dial them. */
  ordered(address: Address, ips: readonly string[]): string[] {
    this.#ips.set(address, ips);
    const rank = (ip: string) => {
      const suspect = this.#suspects.get(keyOf({ address, ip }));
      return suspect?.isDemoted === true ? suspect.overdueAt : -1;
    };
    return ips.toSorted((one, other) => rank(one) - rank(other));
  }

  /** What a request must do now, and the time until the next look. */
  look(request: Progress, now: number): [Verdict, number] {
    const { kind, since } = request;
    if (isDial(request)) {
      // A dial takes several turns of the event loop, and only a look notices a stall between them.
      return [this.#lookAtDial(request, now), LOOK_MS];
    }
    if (kind === "waiting" && (this.#suspects.get(keyOf(request))?.silentAt ?? -1) > since) {
      return ["silent", LOOK_MS];
    }
    if (kind === "unrepeatable" || (kind === "waiting" && now - since >= PARKED_MS)) {
      return ["stay", Infinity];
    }
    const overdueAt = since + clamp(1.5 * this.#lastTookMs, OVERDUE_MIN_MS, OVERDUE_MAX_MS);
    if (now < overdueAt) {
      return ["stay", overdueAt - now];
    }
    const suspect = kind === "repeatable" ? this.#suspect(request, now) : undefined;
    if (suspect !== undefined && this.#isSilent(request, suspect, now)) {
      suspect.silentAt = this.#incidentAt = now;
      return ["silent", LOOK_MS];
    }
    // If nothing has overtaken the request, everything is slow, and a new connection would be too.
    const isOvertaken = this.#respondedTo >= overdueAt;
    const staysHome =
      request.isHome === true && now < Math.max(since, this.#changedAt) + HOME_STAY_MS;
    const leaves = isOvertaken && !staysHome && this.#predatesChange(request);
    return [leaves ? "old_leader" : "inquire", LOOK_MS];
  }

  /**
   * The peers whose `/livez` to request after the verdict "inquire". The caller reports the end of
   * each request to {@link asked}.
   */
  questions(request: Progress, endpoints: readonly Address[], now: number): Peer[] {
    const pauseMs = clamp((now - request.since) / 6, PAUSE_MIN_MS, PAUSE_MAX_MS);
    const own = { address: request.address, ip: request.ip };
    const others = this.#others(own, endpoints);
    // A young wait is usually for a held record, so it does not probe its node.
    const mayProbe = request.kind === "repeatable" && !isDial(request);
    const isOnlyPeer = others.some((other) => keyOf(other) === keyOf(own));
    const peers = mayProbe && !isOnlyPeer && this.#startProbe(own, pauseMs, now) ? [own] : [];
    if (now - this.#askedAt >= pauseMs) {
      const first = ++this.#turn % others.length;
      const other = [...others.slice(first), ...others.slice(0, first)].reduce((best, peer) =>
        this.#open(peer) < this.#open(best) ? peer : best,
      );
      if (this.#open(other) < MAX_QUESTIONS) {
        this.#askedAt = now;
        peers.push(other);
      }
    }
    peers.forEach((peer) => this.#asking.set(keyOf(peer), this.#open(peer) + 1));
    return peers;
  }

  /** Notes the end of a question, with or without a response. */
  asked(peer: Peer): void {
    if (this.#open(peer) > 1) {
      this.#asking.set(keyOf(peer), this.#open(peer) - 1);
    } else {
      this.#asking.delete(keyOf(peer));
    }
  }

  /** Whether the latest response has named this peer as the leader. */
  leads({ address, ip }: Peer): boolean {
    const { host, port } = hostAndPort(address);
    const nameOf = (name: string) => `${name.includes(":") ? `[${name}]` : name}:${String(port)}`;
    return this.#leader === nameOf(host) || this.#leader === nameOf(ip);
  }

  /** The questions of a slow dial are further dials beside it, and the first to succeed wins. */
  #lookAtDial(request: Progress, now: number): Verdict {
    const headStartMs = Math.max(OVERDUE_MIN_MS, this.#twoSetupsMs(request));
    // The home node responds first even if it is cut off, and other nodes are far away.
    if (this.hasRegion || now - request.since < headStartMs) {
      return "stay";
    }
    this.demote(request, now);
    if (this.#dialledAt <= request.since) {
      return "inquire";
    }
    this.#incidentAt = now;
    return "slow_dial";
  }

  /** Whether the request is older than the last leader change, or its connection may be. */
  #predatesChange(request: Progress): boolean {
    const { idleMs, since } = request;
    const changedAt = this.#changedAt;
    // A new connection that was not greeted may lead to that leader, until the balancer notices.
    const isUnproven =
      idleMs < Infinity ? since - idleMs < changedAt : since - changedAt < DISTRUST_MS;
    const isDropped = since >= this.#droppedAt && this.#droppedAt >= changedAt;
    return since < changedAt || (isUnproven && !isDropped && !this.leads(request));
  }

  /**
   * Whether another peer has responded to a request that was sent after the time for the suspect's
   * probe was over. That shows that neither this process nor its link is the cause.
   */
  #isSilent(request: Progress, suspect: Suspect, now: number): boolean {
    if (now - suspect.lastProbeAt > 2 * PAUSE_MAX_MS) {
      // That was an earlier incident.
      suspect.firstProbeAt = Infinity;
    }
    const overAt = suspect.firstProbeAt + Math.max(ALLOWANCE_MS, this.#twoSetupsMs(request));
    return this.#respondedTo > Math.max(request.since, overAt) && !this.leads(request);
  }

  #startProbe(peer: Peer, pauseMs: number, now: number): boolean {
    const suspect = this.#suspect(peer, now);
    const isUnanswered = suspect.firstProbeAt < Infinity;
    if (now - suspect.lastProbeAt < Math.max(pauseMs, isUnanswered ? ALLOWANCE_MS : 0)) {
      return false;
    }
    suspect.lastProbeAt = now;
    if (this.#open(peer) >= MAX_QUESTIONS) {
      return false;
    }
    suspect.firstProbeAt = Math.min(suspect.firstProbeAt, now);
    return true;
  }

  /** The peers that may know more than this one does. */
  #others({ address, ip }: Peer, endpoints: readonly Address[]): Peer[] {
    const siblings = ip === "" ? [] : (this.#ips.get(address) ?? []);
    const others = [
      ...endpoints
        .filter((other) => other !== address)
        .map((other) => ({ address: other, ip: "" })),
      ...siblings.filter((other) => other !== ip).map((other) => ({ address, ip: other })),
    ];
    // Behind a load balancer, another connection may lead to another node.
    return others.length > 0 ? others : [{ address, ip: "" }];
  }

  #suspect(peer: Peer, now: number): Suspect {
    let suspect = this.#suspects.get(keyOf(peer));
    if (suspect === undefined) {
      for (const [key, { overdueAt }] of this.#suspects) {
        if (now - overdueAt > FORGET_MS) {
          this.#suspects.delete(key);
        }
      }
      const unprobed = { firstProbeAt: Infinity, lastProbeAt: -Infinity, silentAt: -Infinity };
      suspect = { overdueAt: now, isDemoted: true, ...unprobed };
      this.#suspects.set(keyOf(peer), suspect);
    }
    [suspect.overdueAt, suspect.isDemoted] = [now, true];
    return suspect;
  }

  #twoSetupsMs({ address }: Peer): number {
    return 2 * (this.#setupMs.get(address) ?? 0);
  }

  #open(peer: Peer): number {
    return this.#asking.get(keyOf(peer)) ?? 0;
  }
}

/**
 * Gives the rules their time. It stands still while a look is late, so that a stall of the event loop
 * does not count against a node.
 */
export class RunningClock {
  /** When the next look is due. */
  lookAt = Infinity;
  #stalledMs = 0;

  read(now: number): number {
    return Math.min(now, this.lookAt + STALL_MS) - this.#stalledMs;
  }

  /** As {@link read}, for the start of a look. */
  resume(now: number): number {
    const running = this.read(now);
    [this.lookAt, this.#stalledMs] = [Infinity, now - running];
    return running;
  }
}

export function isDial({ isSent, kind }: Progress): boolean {
  return !isSent || kind === "probe";
}

function keyOf({ address, ip }: Peer): string {
  return ip === "" ? address : `${address} ${ip}`;
}

function clamp(value: number, least: number, most: number): number {
  return Math.min(Math.max(value, least), most);
}
