/**
 * A queue of sends with a bounded number of connections. Commands that have gathered in it go out as
 * one batch, as soon as a connection is free: none waits for a timer.
 *
 * A lane sends each request once. What an answer means, and whether to send again, is up to its call.
 */

import { isolatesRequests } from "../value/platform.js";
import { asBody } from "../value/reading.js";
import { now } from "./clock.js";
import type { Http } from "./http.js";
import type { Address, Route } from "./route.js";
import { type Answered, type Failed, LATE, isGatewayLimit } from "./send.js";
import { type Timer, afterThisCode, later, onAbort, soon } from "./timers.js";
import type { Trace } from "./trace.js";
import type { Flight } from "./transport.js";

/** Most commands of a batch: the limit of a node. */
const BATCH_COMMANDS = 128;
/** A batch takes no further command beyond this size. */
const BATCH_CHARACTERS = 128 * 1024;
/** A limit that a gateway has lowered grows by this with each request, in case it was raised. */
const BATCH_GROWTH = 16;
/**
 * The route that looks up stored results. It takes only batches. The result for a first attempt is
 * null.
 */
export const LOOKUP_PATH = "/v1/replays";
const TIMED_OUT: Failed = { ...LATE, sent: true };

/** The next send of a call. */
export interface Send {
  readonly method: string;
  readonly path: string;
  /** The send's command name in a batch. Without one it is sent alone. */
  readonly command: string | undefined;
  /** The node that it is for. By default the best one at the time of the send. */
  readonly to: Address | undefined;
  /** How long the send may have no answer. */
  readonly budgetMs: number;
  /**
   * The end of the call. The lane moves it by the time for which the send waits behind others that
   * are being answered: a burst makes calls slower, and does not make them fail.
   */
  deadline: number;
  /** Takes the send out of the queue, or gives it up. It then throws the signal's reason. */
  readonly signal: AbortSignal | undefined;
  /** Whether the send waits for its answer in spite of an abort, once it is on its way. */
  readonly lingers: boolean;
  /** Whether the node may hold the send until the record changes. */
  readonly waits?: boolean;
  /** Whether the send must not be repeated because it is overdue. That holds for its whole batch. */
  readonly isUnrepeatable?: boolean;
  readonly trace?: Trace | undefined;
  /** Makes the body, just before it is sent. What it throws, the send throws. */
  encode(): string | undefined;
}

/** What became of a send. */
export interface Sent {
  readonly event: Answered | Failed;
  readonly address: Address;
  /** The time before the send, on the clock of leases. */
  readonly sentAt: number;
  /** Whether `event` is that of a request of its own, of a whole batch, or of its place in one. */
  readonly of: "request" | "batch" | "place";
}

/** A request on its way. */
interface Trip {
  readonly flight: Flight<Answered | Failed>;
  readonly address: Address;
  readonly sentAt: number;
  /** How many sends still want its answer. */
  wanted: number;
}

/** A send in a lane. */
class Ticket {
  isOver = false;
  /** Since when it waits without a move of its deadline. */
  since = performance.now();
  trip: Trip | undefined;
  /** When the ticket's trip times out. */
  expiresAt = 0;
  timer: Timer | undefined;
  listener: Timer | undefined;
  next: Ticket | undefined;

  constructor(
    readonly send: Send,
    readonly resolve: (sent: Sent) => void,
    readonly reject: (error: unknown) => void,
  ) {}

  /** Marks it as over, and returns it. A later result changes nothing: its promise has one. */
  end(): this {
    this.isOver = true;
    this.timer?.cancel();
    this.timer = undefined;
    this.listener?.cancel();
    return this;
  }

  /** As {@link end}, before the answer. The last one of a request closes its connection. */
  giveUp(): this {
    if (this.trip !== undefined && --this.trip.wanted === 0) {
      this.trip.flight.cancel(new Error("timed out"));
    }
    return this.end();
  }
}

/** One timer for sends that have gathered together. It stops when each of them has cancelled it. */
class SharedTimer implements Timer {
  readonly #tickets: Ticket[] = [];
  readonly #at: number;
  readonly #timer: Timer;
  #open = 0;

  constructor(first: Ticket, ms: number, look: (ticket: Ticket) => void) {
    this.#at = first.since + ms;
    this.#timer = later(() => {
      this.#open = 0;
      this.#tickets.filter(({ isOver }) => !isOver).forEach(look);
    }, ms);
    this.add(first);
  }

  /** Whether the timer still runs, has room, and fires no later than `at`. */
  serves(at: number): boolean {
    return this.#open > 0 && this.#tickets.length < BATCH_COMMANDS && this.#at <= at;
  }

  add(ticket: Ticket): void {
    ticket.timer = this;
    this.#tickets.push(ticket);
    this.#open += 1;
  }

  cancel(): void {
    if (--this.#open === 0) {
      this.#timer.cancel();
    }
  }
}

export class Lane {
  readonly #route: Route;
  readonly #http: Http;
  readonly #connections: number;
  #first: Ticket | undefined;
  #last: Ticket | undefined;
  /** The maximum size of a batch. It shrinks when a gateway refuses a batch for its size. */
  #batchCharacters = BATCH_CHARACTERS;
  /** The timer of the latest send, until a request leaves. */
  #gathering: SharedTimer | undefined;
  #queued = 0;
  #flying = 0;
  #isScheduled = false;
  #isMeeting = false;
  /** Whether the latest request had one send, and no other request beside it. */
  #wasAlone = false;
  /** Until when the sends in the queue have waited for this process, and not for a cluster in trouble. */
  #movedAt = 0;

  constructor(route: Route, http: Http, connections: number) {
    this.#route = route;
    this.#http = http;
    this.#connections = connections;
  }

  /** Whether a further send that goes alone would have to wait for a connection. */
  get isFull(): boolean {
    return this.#flying + this.#queued >= this.#connections;
  }

  /** Sends once. Throws only if the send is aborted, or cannot be encoded. */
  send(send: Send): Promise<Sent> {
    if (isolatesRequests) {
      return new Lane(this.#route, this.#http, 1).#enqueue(send);
    }
    return this.#enqueue(send);
  }

  #enqueue(send: Send): Promise<Sent> {
    return new Promise((resolve, reject) => {
      const { signal } = send;
      signal?.throwIfAborted();
      const ticket = new Ticket(send, resolve, reject);
      ticket.listener =
        signal &&
        onAbort(signal, () => {
          if (ticket.trip === undefined || !send.lingers) {
            ticket.giveUp().reject(signal.reason);
          }
        });
      this.#watch(ticket, Math.min(send.budgetMs, send.deadline - ticket.since));
      const isNext = this.#last === undefined && this.#flying < this.#connections;
      if (this.#last === undefined) {
        this.#first = ticket;
      } else {
        this.#last.next = ticket;
      }
      this.#last = ticket;
      this.#queued += 1;
      this.#schedule(isNext);
      // A full batch waits for no company: the node works while the next one gathers.
      if (this.#queued === BATCH_COMMANDS) {
        this.#flush();
      }
    });
  }

  /** The timer is set no later than a trip could time out, so that the send need not move it. */
  #watch(ticket: Ticket, ms: number): void {
    // One that goes alone may be large or slow, and would keep the others in memory.
    if (ticket.send.command === undefined) {
      ticket.timer = later(this.#expire.bind(this, ticket), ms);
    } else if (this.#gathering?.serves(ticket.since + ms) === true) {
      this.#gathering.add(ticket);
    } else {
      this.#gathering = new SharedTimer(ticket, ms, this.#expire.bind(this));
    }
  }

  /** Ends a send whose time is over, or looks at it again later. */
  #expire(ticket: Ticket): void {
    const { send, trip } = ticket;
    const leftMs = trip === undefined ? this.#leftMs(ticket) : ticket.expiresAt - performance.now();
    if (leftMs > 0) {
      const ms = Math.min(leftMs, Math.max(1, send.budgetMs));
      ticket.timer = later(this.#expire.bind(this, ticket), ms);
      return;
    }
    const address = trip?.address ?? send.to ?? this.#route.pick();
    const event = trip === undefined ? LATE : TIMED_OUT;
    ticket.giveUp().resolve({ event, address, sentAt: 0, of: "request" });
  }

  /** The time until the deadline of a send in the queue. */
  #leftMs(ticket: Ticket, time = performance.now()): number {
    if (this.#movedAt > ticket.since) {
      ticket.send.deadline += this.#movedAt - ticket.since;
      ticket.since = this.#movedAt;
    }
    return ticket.send.deadline - time;
  }

  /** `isNext`: the queue waits for nothing but the event loop, which an action may block. */
  #schedule(isNext = false): void {
    if (this.#isScheduled || this.#first === undefined) {
      return;
    }
    this.#isScheduled = true;
    // A turn of the event loop costs a lone caller much, and would bring it no company.
    (this.#wasAlone && this.#flying === 0 ? afterThisCode : soon)(() => {
      this.#isScheduled = false;
      if (isNext) {
        this.#movedAt = performance.now();
      }
      this.#flush();
    });
  }

  #flush(): void {
    while (!this.#isMeeting && this.#flying < this.#connections) {
      const send = this.#peek()?.send;
      if (send === undefined) {
        return;
      }
      const address = send.to ?? this.#route.pick();
      if (this.#http.knows(address)) {
        this.#start(address, send);
      } else {
        void this.#meet(address, send);
      }
    }
  }

  /** The first send that is not over. */
  #peek(): Ticket | undefined {
    while (this.#first?.isOver === true) {
      this.#shift(this.#first);
    }
    return this.#first;
  }

  #shift(first: Ticket): void {
    this.#first = first.next;
    first.next = undefined;
    this.#queued -= 1;
    if (this.#first === undefined) {
      this.#last = undefined;
    }
  }

  async #meet(address: Address, { budgetMs, to }: Send): Promise<void> {
    this.#isMeeting = true;
    const event = await this.#http.meet(address, budgetMs);
    this.#isMeeting = false;
    // Silence may be that of this process, under load. One call goes on to the next node, and the
    // others follow it from the queue: the retries of a whole burst would use up its deadlines.
    const isOneEnough = to === undefined && event?.kind === "failed" && event.why === LATE.why;
    for (let first = this.#peek(); event && first && first.send.to === to; first = this.#peek()) {
      this.#leftMs(first);
      first.end().resolve({ event, address, sentAt: 0, of: "request" });
      if (isOneEnough) {
        break;
      }
    }
    this.#schedule();
  }

  /** Sends the first of the queue, with as many of the next as may share its request. */
  #start(address: Address, { command, to }: Send): void {
    this.#gathering = undefined;
    const tickets: Ticket[] = [];
    const time = performance.now();
    let [body, commands, longestMs] = [undefined as string | undefined, "", 0];
    let trace: Trace | undefined;
    const most = command === undefined ? 1 : BATCH_COMMANDS;
    while (tickets.length < most && commands.length < this.#batchCharacters) {
      const ticket = this.#peek();
      if (ticket === undefined || ticket.send.to !== to) {
        break;
      }
      const { send } = ticket;
      if (send.command === undefined && tickets.length > 0) {
        break;
      }
      this.#shift(ticket);
      const budgetMs = Math.min(send.budgetMs, this.#leftMs(ticket, time));
      if (budgetMs <= 0) {
        ticket.end().resolve({ event: LATE, address, sentAt: 0, of: "request" });
        continue;
      }
      try {
        body = send.encode();
      } catch (error) {
        ticket.end().reject(error);
        continue;
      }
      ticket.expiresAt = time + budgetMs;
      longestMs = Math.max(longestMs, budgetMs);
      tickets.push(ticket);
      trace = send.trace?.join(trace) ?? trace;
      if (send.command === undefined) {
        break;
      }
      commands += `${commands && ","}{"${send.command}":${body ?? ""}}`;
    }
    const first = tickets[0]?.send;
    if (first === undefined) {
      return;
    }
    const isLookup = first.path === LOOKUP_PATH;
    const isBatch = isLookup || tickets.length > 1;
    const request = {
      method: isBatch ? "POST" : first.method,
      path: isBatch && !isLookup ? "/v1/batch" : first.path,
      body: isBatch ? `{"commands":[${commands}]}` : body,
      trace,
      // A lookup needs no leader, and has a short limit of its own.
      isUnrepeatable: isLookup || tickets.some(({ send }) => send.isUnrepeatable === true),
      isHome: to !== undefined,
      // Acquires share no lane with other commands.
      onlyAcquires: first.path.startsWith("/v1/acquire"),
    };
    const sentAt = now();
    const flight = this.#http.send(address, request, longestMs, first.waits);
    const trip = { flight, address, sentAt, wanted: tickets.length };
    for (const ticket of tickets) {
      ticket.trip = trip;
    }
    this.#wasAlone = tickets.length === 1 && this.#flying === 0;
    this.#flying += 1;
    void flight.answer.then((event) => {
      this.#flying -= 1;
      if (event.kind === "answered" && event.status < 429) {
        this.#movedAt = performance.now();
      }
      if (tickets.length > 1 && isGatewayLimit(event)) {
        this.#batchCharacters = Math.min(this.#batchCharacters, commands.length / 2);
      } else if (this.#batchCharacters < BATCH_CHARACTERS) {
        this.#batchCharacters += BATCH_GROWTH;
      }
      handOut(event, tickets, trip, isBatch);
      this.#schedule();
    });
  }
}

function handOut(
  event: Answered | Failed,
  tickets: readonly Ticket[],
  trip: Trip,
  isBatch: boolean,
): void {
  const { address, sentAt } = trip;
  if (!isBatch || event.kind === "failed" || event.status !== 200) {
    const of = isBatch ? "batch" : "request";
    for (const ticket of tickets) {
      ticket.end().resolve({ event, address, sentAt, of });
    }
    return;
  }
  const { results } = event.body;
  const places: unknown[] =
    Array.isArray(results) && results.length === tickets.length ? results : [];
  tickets.forEach((ticket, place) => {
    const { body, status } = asBody(places[place]);
    const part: Answered | Failed =
      typeof status === "number"
        ? { ...event, status, retryAfterMs: 0, body: asBody(body) }
        : { kind: "failed", sent: true, why: "invalid response to a batch" };
    ticket.end().resolve({ event: part, address, sentAt, of: "place" });
  });
}
