/** Applies the rules of `overdue.ts` to the requests in flight. They all share one timer. */

import { isolatesRequests } from "../value/platform.js";
import {
  type Kind,
  LOOK_MS,
  OVERDUE_MIN_MS,
  Overdue,
  type Peer,
  type Progress,
  RunningClock,
  isDial,
} from "./overdue.js";
import type { Address, Route } from "./route.js";
import { LATE, OLD_LEADER, SILENT } from "./send.js";
import { inBackground } from "./timers.js";
import type { Observer } from "./transport.js";

const REASONS = { slow_dial: LATE.why, old_leader: OLD_LEADER, silent: SILENT };

export interface MonitorSettings {
  readonly hasRegion: boolean;
  readonly dialTimeoutMs: number;
  /** Sends a request that needs no leader, and reports its response to the monitor. */
  ask(peer: Peer, mustDial: boolean): Promise<unknown>;
  dropIdle(address: Address, minIdleMs: number): void;
}

/** Follows one request. With a transport that tells nothing, it counts as sent at once. */
export class Watch implements Observer, Progress {
  ip = "";
  isSent = true;
  isHome = false;
  since: number;
  /** When its dial timeout has begun. A lookup may queue in the thread pool, and does not count. */
  dialledAt: number;
  idleMs = Infinity;
  /** How long the setup of its connection has taken, if the transport tells. */
  setupMs = 0;
  /** Its place among the monitor's requests, or -1. */
  place = -1;
  /** Whether it asks for the leader. Its failure is not held against the node, which may be slow. */
  isQuestion = false;
  cancel: ((why: Error) => void) | undefined;

  constructor(
    private readonly monitor: Monitor,
    readonly address: Address,
    readonly kind: Kind,
    readonly mustDial = false,
  ) {
    this.since = this.dialledAt = monitor.now();
  }

  dialling(): "greet" | "send" {
    this.isSent = false;
    const { monitor } = this;
    return this.kind !== "probe" && monitor.rules.distrusts(this.address, monitor.now())
      ? "greet"
      : "send";
  }

  resolving(): void {
    this.dialledAt = Infinity;
  }

  ordered(ips: readonly string[]): string[] {
    this.dialledAt = this.monitor.now();
    const ordered = this.monitor.rules.ordered(this.address, ips);
    this.ip = ordered[0] ?? "";
    return ordered;
  }

  sent(ip: string, setupMs: number, idleMs: number): void {
    const { monitor } = this;
    if (this.ip !== "" && this.ip !== ip) {
      // The runtime has skipped the first address.
      monitor.demote(this);
    }
    if (!this.isSent && this.kind !== "probe") {
      this.since = monitor.now();
      monitor.rules.connected(this.address, setupMs);
      monitor.schedule(OVERDUE_MIN_MS);
    }
    this.ip = ip;
    this.isSent = true;
    this.setupMs = setupMs;
    this.idleMs = idleMs;
  }
}

export class Monitor {
  readonly rules: Overdue;
  readonly #clock = new RunningClock();
  readonly #watches: Watch[] = [];

  constructor(
    private readonly route: Route,
    private readonly settings: MonitorSettings,
  ) {
    this.rules = new Overdue(settings.hasRegion);
  }

  now(): number {
    return this.#clock.read(performance.now());
  }

  /** Applies the rules to a request until {@link remove}. */
  add(watch: Watch): void {
    // There, calls cannot share a timer, and each question counts against a small quota.
    if (!isolatesRequests && watch.place < 0) {
      watch.place = this.#watches.push(watch) - 1;
      this.schedule(isDial(watch) ? LOOK_MS : OVERDUE_MIN_MS);
    }
  }

  remove(watch: Watch): void {
    const last = watch.place < 0 ? undefined : this.#watches.pop();
    if (last !== undefined && last !== watch) {
      this.#watches[(last.place = watch.place)] = last;
    }
    watch.place = -1;
  }

  /** Notes a response of the client's cluster. */
  responded(watch: Watch, leader: string | undefined): void {
    const replaced = this.rules.responded(watch, leader, this.now());
    if (replaced !== undefined) {
      this.route.replaceLeader(replaced, watch.address);
    }
  }

  /** Notes the response that has shown a node to be of the client's cluster. */
  met(watch: Watch, leader: string | undefined): void {
    this.rules.connected(watch.address, Math.max(watch.setupMs, this.now() - watch.since));
    this.responded(watch, leader);
  }

  demote(peer: Peer): void {
    if (peer.ip !== "") {
      this.rules.demote(peer, this.now());
    }
  }

  /** Sets the timer unless it is set. It never runs for long, so a new request need not move it. */
  schedule(ms: number): void {
    if (this.#clock.lookAt === Infinity && ms < Infinity && !isolatesRequests) {
      const afterMs = Math.min(ms, OVERDUE_MIN_MS);
      this.#clock.lookAt = performance.now() + afterMs;
      inBackground(this.#look.bind(this), afterMs);
    }
  }

  #look(): void {
    const { route, rules, settings } = this;
    const now = this.#clock.resume(performance.now());
    const endpoints = route.endpoints().map((endpoint) => route.httpOf(endpoint));
    let nextMs = Infinity;
    for (const watch of [...this.#watches]) {
      if (!watch.isSent && now - watch.dialledAt >= settings.dialTimeoutMs) {
        this.remove(watch);
        watch.cancel?.(new Error(LATE.why));
        continue;
      }
      const [verdict, afterMs] = rules.look(watch, now);
      nextMs = Math.min(nextMs, afterMs);
      if (verdict === "inquire") {
        for (const peer of rules.questions(watch, endpoints, now)) {
          const asked = rules.asked.bind(rules, peer);
          settings.ask(peer, isDial(watch)).then(asked, asked);
        }
      } else if (verdict !== "stay") {
        this.remove(watch);
        if (verdict === "silent") {
          settings.dropIdle(watch.address, 0);
        }
        if (verdict === "old_leader") {
          this.#dropOlder(rules.leftOldLeader(now), watch.address);
        } else {
          route.turnTo(rules.responder, watch.address);
        }
        watch.cancel?.(new Error(REASONS[verdict]));
      }
    }
    this.schedule(nextMs);
  }

  #dropOlder(minIdleMs: number | undefined, left: Address): void {
    if (minIdleMs !== undefined) {
      for (const address of new Set([left, ...this.route.describe().addresses])) {
        this.settings.dropIdle(address, minIdleMs);
      }
    }
  }
}
