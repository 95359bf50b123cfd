/** The options of a client: its cluster's addresses, its identity, and its timeouts. */

import { Cluster, type Event, duration } from "../call/cluster.js";
import { Secrets, findSecrets } from "../call/credential.js";
import { Http } from "../call/http.js";
import { type Log, harmless } from "../call/log.js";
import { Home } from "../call/home.js";
import { Route } from "../call/route.js";
import { overSockets } from "../call/sockets.js";
import { type Fetch, type Transport, overFetch } from "../call/transport.js";
import { HeartbeatThread } from "../lease/thread.js";
import type { Codec } from "../value/codec.js";
import {
  DIAL_TIMEOUT_MS,
  RECORD_WITHIN_MS,
  SEND_TIMEOUT_MS,
  TIMEOUT_MS,
} from "../value/defaults.js";
import { InvalidArgument } from "../value/errors.js";
import { builtin, isNode, processName, variable } from "../value/platform.js";
import type { ReadBackFailure } from "../value/read-back.js";

/** Longest name of a holder. */
export const HOLDER_CHARACTERS = 128;
const CLOSE_TIMEOUT_MS = 3000;
/** With the other connections, this fits a limit of 256 open files. */
const LOCK_CONNECTIONS = 128;

export interface ClientOptions {
  /**
   * The time limit for one command, such as an acquire, including its retries: 10 s by default. It
   * excludes the action, and queueing in the client during a burst. A call's `waitMs` is added,
   * even in an outage.
   */
  readonly timeoutMs?: number;
  /** The display name of the holder. The default is the host name and the process id. */
  readonly holder?: string;
  /**
   * How long the client waits for a node's response before it retries: 4 s by default. The time
   * that the request may wait for another holder is added.
   */
  readonly sendTimeoutMs?: number;
  /**
   * The time limit for connecting to a node and checking its cluster ID: 1 s by default. A
   * connection with TLS takes three round trips, so raise it if one takes more than 300 ms.
   */
  readonly dialTimeoutMs?: number;
  /**
   * How long the client keeps trying to store a result, even after its call has thrown: 5 min by
   * default. It does not apply to `client.complete` or `client.batch`.
   */
  readonly recordWithinMs?: number;
  /**
   * How long `close` waits for cancelled acquires to be withdrawn, for locks to be released, and
   * for retries that store responses under the middleware's option `fallback`: 3 s by default.
   * Running `lock` callbacks get the first third of that time to finish. It does not limit the wait
   * for other results that are still being stored.
   */
  readonly closeTimeoutMs?: number;
  /**
   * The maximum number of connections used to wait for locks or watch their holders: 128 by
   * default. One lock can use half of these connections, and its other waiters queue in the
   * process. When three quarters are in use, further waiters take turns. They keep their positions,
   * but may get a free lock a few seconds late. Watchers that get no connection poll.
   */
  readonly lockConnections?: number;
  /**
   * Whether a worker thread sends heartbeats while the event loop is blocked. The default is true
   * on Node.js, unless you set `fetch`, which the thread does not use. Other runtimes ignore this
   * option.
   */
  readonly heartbeatThread?: boolean;
  /**
   * The ID of the only cluster that the client may use. The default is the cluster of the first
   * node that the client reaches. The ID is not checked if the credential lacks `observe`.
   */
  readonly clusterId?: string;
  /**
   * Whether requests go directly to the leader once its address is known. The default is true. An
   * `https://` endpoint always turns this off, because it may be a gateway.
   */
  readonly followLeader?: boolean;
  /**
   * The client's region. Calls go to the nearest endpoint in this region, which serves stored
   * results without a round trip to the leader. The default is the environment variable
   * TENURE_REGION.
   */
  readonly region?: string;
  /**
   * The codec that serializes the results of `once`, `onceMany`, `onceTogether` and
   * `lease.transaction`. The default is {@link json}.
   */
  readonly codec?: Codec;
  /**
   * A callback for metrics. It gets each {@link Event} of the calls that manage a lease (`once`,
   * `onceMany`, `lease`, `lock` and the middleware, for example).
   */
  readonly observer?: (event: Event) => void;
  /**
   * Makes `once` throw `ResultNotSerializable` for a result that its codec cannot read back. The
   * record is then completed without a result, and duplicates get `NoResult`. By default the first
   * caller gets its value, and the client logs a warning. A result that cannot be encoded at all,
   * such as a `Map` with the default codec, throws regardless.
   */
  readonly strictResults?: boolean;
  /** Called when the client warns that a codec cannot read a result back. Use it for metrics. */
  readonly onReadBackFailure?: (failure: ReadBackFailure) => void;
  /**
   * The logger for the client's warnings and background failures. By default warnings go to
   * `console`. The middleware has its own option `log`.
   */
  readonly log?: Log;
  /**
   * The CA certificates to trust, as PEM text or the path of a PEM file. The file is read again
   * when it changes. The default is the environment variable TENURE_CA. A custom `fetch` does not
   * use it, and not every runtime supports it: see the README.
   */
  readonly ca?: string;
  /**
   * The secret that authenticates the client, in the form `tnr_ID_SECRET`. The default is the
   * environment variable TENURE_CREDENTIAL, unless you set `credentialFile`.
   */
  readonly credential?: string;
  /**
   * The path of a file that contains the credential. The file is read again when it changes. The
   * default is the environment variable TENURE_CREDENTIAL_FILE. It is ignored if `credential` is
   * set.
   */
  readonly credentialFile?: string;
  /**
   * A custom `fetch` function for requests to the cluster. By default the client opens its own
   * connections on Node.js. It uses the global `fetch` on other runtimes, and for an `https://`
   * endpoint without `ca`. A `fetch` hides its connections, so the client cannot skip a silent
   * address of a DNS name.
   *
   * With a `fetch`, the client also cannot close idle connections, or reset the connection of an
   * acquire that it gives up. That reset keeps the operating system from delivering the request
   * later. It is not possible with TLS either.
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
    throw new InvalidArgument("pass an address, or set TENURE_ENDPOINTS", "endpoints");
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
  const region = options.region ?? variable("TENURE_REGION");
  const http = new Http(route, {
    transport: chooseTransport(options.fetch, secrets, route),
    dialTimeoutMs: duration(options.dialTimeoutMs ?? DIAL_TIMEOUT_MS, "dialTimeoutMs"),
    secrets,
    hasRegion: region !== undefined,
  });
  const { sendTimeoutMs = SEND_TIMEOUT_MS } = options;
  return new Cluster({
    heartbeatThread:
      isNode && heartbeatThread
        ? new HeartbeatThread(route, secrets, sendTimeoutMs, harmless(log))
        : undefined,
    route,
    http,
    secrets,
    home: region === undefined ? undefined : new Home(region, route, http),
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
