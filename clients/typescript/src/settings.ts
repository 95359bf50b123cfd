/** The options of a client: its cluster's addresses, its identity, and its timeouts. */

import { Cluster, type Event, duration } from "./cluster.js";
import type { Codec } from "./codec.js";
import { DIAL_TIMEOUT_MS, RECORD_WITHIN_MS, SEND_TIMEOUT_MS, TIMEOUT_MS } from "./defaults.js";
import { InvalidArgument } from "./errors.js";
import { type Log, harmless } from "./log.js";
import { builtin, isNode, processName, variable } from "./platform.js";
import type { ReadBackFailure } from "./read-back.js";
import { Secrets, findSecrets } from "./secrets.js";
import { Http } from "./wire/http.js";
import { Near } from "./wire/near.js";
import { Route } from "./wire/route.js";
import { overSockets } from "./wire/sockets.js";
import { HeartbeatThread } from "./thread/heartbeat-thread.js";
import { type Fetch, type Transport, overFetch } from "./wire/transport.js";

/** Longest name of a holder. */
const HOLDER_CHARACTERS = 128;
const CLOSE_TIMEOUT_MS = 3000;
/** With the other connections, this fits a limit of 256 open files. */
const LOCK_CONNECTIONS = 128;

export interface ClientOptions {
  /** Time limit for a call with all its retries, not counting a wait: 10 s. */
  readonly timeoutMs?: number;
  /** The display name of the holder. The default is the host name and the process id. */
  readonly holder?: string;
  /** How long one send may have no answer, not counting a wait: 4 s. */
  readonly sendTimeoutMs?: number;
  /** How long a node may take to accept a connection and to say which cluster it is of: 1 s. */
  readonly dialTimeoutMs?: number;
  /** How long the client tries to record a result, also after its call has thrown: 5 min. */
  readonly recordWithinMs?: number;
  /** How long `close` waits for withdrawals: 3 s. Running lock blocks get the first third of that. */
  readonly closeTimeoutMs?: number;
  /** Maximum number of connections that wait for locks or their holders: 128. Further waiters take turns. */
  readonly lockConnections?: number;
  /**
   * Whether a thread sends the heartbeats that a blocked event loop cannot. By default it does on
   * Node.js, unless `fetch` is given.
   */
  readonly heartbeatThread?: boolean;
  /** The id of the cluster. By default that of the first node that is reached. */
  readonly clusterId?: string;
  /**
   * Whether requests go directly to the leader when its address is known. By default they do, unless
   * an endpoint begins with `https://`: that may be a gateway.
   */
  readonly followLeader?: boolean;
  /**
   * Calls go to the nearest endpoint of this region. It answers duplicates by itself, and other
   * commands sooner than a far leader. By default TENURE_REGION.
   */
  readonly region?: string;
  /** Turns the results of `once` into payloads: {@link json} by default. */
  readonly codec?: Codec;
  /** Is called with each {@link Event} of `once` and `lease`, for the metrics of a service. */
  readonly observer?: (event: Event) => void;
  /**
   * Makes `once` throw `ResultNotSerializable` for a result that its codec cannot read back. The
   * record is then completed without a result, and duplicates get `NoResult`. By default the first
   * caller gets its value, and the client logs a warning.
   */
  readonly strictResults?: boolean;
  /** Called when the client warns that a codec cannot read a result back. Use it for metrics. */
  readonly onReadBackFailure?: (failure: ReadBackFailure) => void;
  /** Where failures go that nothing throws. By default warnings go to `console`. */
  readonly log?: Log;
  /**
   * The certificates to trust, as the path of a PEM file or as its text. By default TENURE_CA. Not
   * every runtime can take them: see the README. A file that changes is read again.
   */
  readonly ca?: string;
  /** A text of the form `tnr_ID_SECRET`. By default TENURE_CREDENTIAL. */
  readonly credential?: string;
  /** The path of a file with the credential. By default TENURE_CREDENTIAL_FILE. It may change. */
  readonly credentialFile?: string;
  /**
   * Sends the requests. By default the client opens its own connections on Node.js. It uses the
   * global `fetch` on other runtimes, and for an `https://` endpoint without `ca`.
   */
  readonly fetch?: Fetch;
}

/** Makes the cluster of a client. With a CA or a credential, the client speaks TLS. */
export function openCluster(
  endpoints: string | readonly string[] | undefined,
  options: ClientOptions,
): Cluster {
  const given = endpoints?.length ? endpoints : variable("TENURE_ENDPOINTS");
  if (given === undefined) {
    throw new InvalidArgument("give some, or set TENURE_ENDPOINTS", "endpoints");
  }
  const found = findSecrets(options);
  const { ca, credential } = found;
  const { heartbeatThread = options.fetch === undefined, log = quietLog } = options;
  const secrets = new Secrets(found, harmless(log));
  const route = new Route(given, {
    followLeader: options.followLeader ?? true,
    clusterId: options.clusterId,
    tls: credential !== undefined || ca !== undefined,
  });
  if (credential !== undefined && !route.isEncrypted()) {
    throw new InvalidArgument("a credential is not sent over http://: use https://", "endpoints");
  }
  const http = new Http(route, {
    transport: chooseTransport(options.fetch, secrets, route),
    dialTimeoutMs: duration(options.dialTimeoutMs ?? DIAL_TIMEOUT_MS, "dialTimeoutMs"),
    secrets,
  });
  const region = options.region ?? variable("TENURE_REGION");
  const { sendTimeoutMs = SEND_TIMEOUT_MS } = options;
  return new Cluster({
    heartbeatThread:
      isNode && heartbeatThread
        ? new HeartbeatThread(route, secrets, sendTimeoutMs, harmless(log))
        : undefined,
    route,
    http,
    secrets,
    near: region === undefined ? undefined : new Near(region, route, http),
    holder: options.holder ?? processName().slice(0, HOLDER_CHARACTERS),
    timeoutMs: options.timeoutMs ?? TIMEOUT_MS,
    sendTimeoutMs,
    recordWithinMs: options.recordWithinMs ?? RECORD_WITHIN_MS,
    closeTimeoutMs: options.closeTimeoutMs ?? CLOSE_TIMEOUT_MS,
    lockConnections: options.lockConnections ?? LOCK_CONNECTIONS,
    observer: options.observer,
    strictResults: options.strictResults ?? false,
    onReadBackFailure: options.onReadBackFailure,
    log,
  });
}

function chooseTransport(given: Fetch | undefined, secrets: Secrets, route: Route): Transport {
  // The way to a gateway may lead through a proxy, which only `fetch` knows.
  const needsSockets = secrets.current.ca !== undefined || (isNode && !route.hasGateway);
  if (given !== undefined || !needsSockets) {
    return overFetch(given ?? (async (url, init) => fetch(url, init)));
  }
  if (builtin("node:net") === undefined) {
    throw new InvalidArgument("this runtime takes none: give a fetch that trusts it", "ca");
  }
  return overSockets(() => secrets.current.ca);
}

const quietLog: Log = {
  info: () => undefined,
  warn: (message) => {
    console.warn(`tenure: ${message}`);
  },
};
