/**
 * HTTP/1.1 on the sockets of Node.js. A request through `fetch` or `node:http` takes several times
 * the CPU, and `fetch` cannot be given a CA.
 */

import type { LookupFunction, Socket } from "node:net";

import { builtin } from "../value/platform.js";
import { now } from "./clock.js";
import { Parser } from "./http1.js";
import { type Address, hostAndPort } from "./route.js";
import type { Chooser, Flight, Observer, Request, Response, Transport } from "./transport.js";

/** A connection is not used after it was idle for longer: a proxy may be about to close it. */
const IDLE_MS = 4000;
/** Most idle connections to one address. */
const IDLE_MAX = 48;
const GREETING: Request = { method: "GET", path: "/livez" };

/** The idle connections by CA and address, the newest last. All clients share them. */
const pools = new Map<string | undefined, Map<Address, Connection[]>>();
/** The buffer that all sockets read into. */
let buffer: Buffer | undefined;

/** Opens a socket that trusts only `ca`, if that is given. Undefined if the runtime has none. */
export function dial(address: Address, ca: string | undefined, more = {}): Socket | undefined {
  const net = builtin("node:net");
  const { host, port, tls } = hostAndPort(address);
  if (net === undefined || !tls) {
    return net?.connect({ host, port, ...more });
  }
  return builtin("node:tls")?.connect({
    host,
    port,
    minVersion: "TLSv1.2",
    ...(ca !== undefined && { ca }),
    ...(net.isIP(host) === 0 && { servername: host }),
    ...more,
  });
}

/**
 * Resolves a name for {@link dial}. A frozen node still accepts connections, so the runtime would
 * choose the same address every time.
 */
export function lookupBy(chooser: Chooser, only = ""): LookupFunction {
  return (host, options, done) => {
    const use = (ips: string[]) => {
      const all = ips.map((address) => ({ address, family: address.includes(":") ? 6 : 4 }));
      done(null, options.all === true ? all : (ips[0] ?? ""), all[0]?.family);
    };
    if (only !== "") {
      process.nextTick(use, [only]);
      return;
    }
    chooser.resolving?.();
    builtin("node:dns")?.lookup(host, { ...options, all: true }, (error, found) => {
      if (error === null) {
        use(chooser.ordered(found.map(({ address }) => address)));
      } else {
        done(error, []);
      }
    });
  };
}

export function overSockets(currentCa: () => string | undefined): Transport {
  const send: Transport = (address, request, credential, observer) => {
    const ca = currentCa();
    const idle = idleOf(address, ca);
    const ready = observer.mustDial === true ? undefined : take(idle, request.ip);
    if (ready !== undefined) {
      return ready.send(request, credential, observer);
    }
    const open = () => new Connection(address, ca, idle, lookupBy(observer, request.ip));
    if (observer.dialling() === "send") {
      return open().send(request, credential, observer);
    }
    // A gateway without keep-alive closes the greeted connection.
    return afterGreeting(open().send(GREETING, credential), () =>
      (take(idle) ?? open()).send(request, credential, observer),
    );
  };
  const dropIdle = (address: Address, minIdleMs: number) => {
    closeOlder(idleOf(address, currentCa()), minIdleMs);
  };
  return Object.assign(send, { dropIdle });
}

/** The idle connections to an address that may still be used. */
function idleOf(address: Address, ca: string | undefined): Connection[] {
  let pool = pools.get(ca);
  if (pool === undefined) {
    pools.set(ca, (pool = new Map<Address, Connection[]>()));
  }
  let idle = pool.get(address);
  if (idle === undefined) {
    pool.set(address, (idle = []));
  }
  closeOlder(idle, IDLE_MS);
  return idle;
}

function closeOlder(idle: Connection[], minIdleMs: number): void {
  const stale = now() - minIdleMs;
  while (idle[0] !== undefined && idle[0].idleSince <= stale) {
    idle[0].close();
  }
}

function take(idle: Connection[], ip = ""): Connection | undefined {
  if (ip === "") {
    return idle.pop();
  }
  const place = idle.findLastIndex((connection) => connection.ip === ip);
  return place < 0 ? undefined : idle.splice(place, 1)[0];
}

function afterGreeting(greeting: Flight<Response>, send: () => Flight<Response>): Flight<Response> {
  let [current, cancelled] = [greeting, undefined as Error | undefined];
  return {
    answer: greeting.answer.then(() => {
      if (cancelled !== undefined) {
        throw cancelled;
      }
      return (current = send()).answer;
    }),
    cancel: (why) => {
      current.cancel((cancelled = why));
    },
  };
}

interface Expected {
  readonly parser: Parser;
  readonly resolve: (response: Response) => void;
  readonly reject: (error: Error) => void;
}

/** Carries one request at a time. It does not keep the process alive: the call's deadline does. */
class Connection {
  idleSince = -Infinity;
  /** The address of the name that it leads to. Empty if the host is not a name. */
  ip = "";
  readonly #host: string;
  readonly #idle: Connection[];
  readonly #socket: Socket;
  readonly #isTls: boolean;
  #expected: Expected | undefined;
  /** Undefined until it is connected. */
  #setupMs: number | undefined;
  #onConnected: (() => void) | undefined;

  constructor(
    address: Address,
    ca: string | undefined,
    idle: Connection[],
    lookup: LookupFunction,
  ) {
    this.#host = address.slice(address.indexOf("//") + 2);
    this.#idle = idle;
    const shared = (buffer ??= Buffer.allocUnsafe(256 * 1024));
    const callback = (size: number) => {
      this.#read(shared.subarray(0, size));
    };
    const socket = dial(address, ca, { lookup, onread: { buffer: shared, callback } });
    if (socket === undefined) {
      throw new Error("this runtime has no sockets");
    }
    this.#socket = socket.setNoDelay(true).unref();
    this.#isTls = address.startsWith("https:");
    this.#awaitSetup(builtin("node:net")?.isIP(hostAndPort(address).host) === 0);
    // A runtime that ignores `onread` emits the bytes.
    socket.on("data", (bytes: Buffer) => {
      this.#read(bytes);
    });
    socket.on("error", (error) => {
      this.close(error);
    });
    socket.on("end", () => {
      const response = this.#expected?.parser.end();
      if (response !== undefined) {
        this.#expected?.resolve(response);
      }
      this.close();
    });
    socket.on("close", () => {
      this.close();
    });
  }

  send(request: Request, credential: string | undefined, observer?: Observer): Flight<Response> {
    const { body, method, path, trace } = request;
    let head = `${method} ${path} HTTP/1.1\r\nhost: ${this.#host}\r\naccept: application/json\r\n`;
    if (credential !== undefined) {
      head += `authorization: Bearer ${credential}\r\n`;
    }
    if (trace !== undefined) {
      head += `traceparent: ${trace.traceparent}\r\n`;
    }
    if (body !== undefined) {
      const length = String(Buffer.byteLength(body));
      head += `content-type: application/json\r\ncontent-length: ${length}\r\n`;
    }
    const parser = new Parser();
    const answer = new Promise<Response>((resolve, reject) => {
      this.#expected = { parser, resolve, reject };
    });
    const text = `${head}\r\n${body ?? ""}`;
    if (this.#setupMs === undefined) {
      this.#onConnected = this.#write.bind(this, text, observer);
    } else {
      this.#write(text, observer);
    }
    const cancel = (why: Error) => {
      if (this.#expected?.parser !== parser) {
        return;
      }
      // After an ordinary close, the kernel would still deliver the request when the network heals.
      // A late complete must arrive, and Node.js cannot reset a TLS connection.
      if (request.onlyAcquires === true && !this.#isTls && this.#setupMs !== undefined) {
        this.#socket.resetAndDestroy();
      }
      this.close(why);
    };
    return { answer, cancel };
  }

  close(why?: Error): void {
    this.#expected?.reject(why ?? new Error("the connection was closed"));
    this.#expected = undefined;
    const place = this.#idle.indexOf(this);
    if (place >= 0) {
      this.#idle.splice(place, 1);
    }
    this.#socket.destroy();
  }

  #awaitSetup(hasName: boolean): void {
    const began = performance.now();
    let roundTripMs = 0;
    this.#socket.once("connect", () => {
      roundTripMs = performance.now() - began;
    });
    this.#socket.once(this.#isTls ? "secureConnect" : "connect", () => {
      // The first response takes one more round trip.
      this.#setupMs = performance.now() - began + roundTripMs;
      this.ip = hasName ? (this.#socket.remoteAddress ?? "") : "";
      this.#onConnected?.();
      this.#onConnected = undefined;
    });
  }

  #write(text: string, observer: Observer | undefined): void {
    observer?.sent(this.ip, this.#setupMs ?? 0, now() - this.idleSince);
    this.#socket.write(text);
  }

  #read(bytes: Buffer): void {
    const expected = this.#expected;
    if (expected === undefined) {
      this.close();
      return;
    }
    let response: Response | undefined;
    try {
      response = expected.parser.feed(bytes);
    } catch (error) {
      this.close(error as Error);
    }
    if (response === undefined) {
      return;
    }
    this.#expected = undefined;
    expected.resolve(response);
    // After an early answer, the rest of the request may still be on its way.
    const isClean = expected.parser.isReusable && this.#socket.writableLength === 0;
    if (isClean && this.#idle.length < IDLE_MAX) {
      this.idleSince = now();
      this.#idle.push(this);
    } else {
      this.close();
    }
  }
}
