/**
 * The handshake of RPC ports. It tells the client the HTTP address of a node.
 *
 * The dialler sends eight bytes and a handshake, and the node answers with one. Both are JSON after
 * their length, in all versions of the protocol. So a client that only speaks HTTP understands it.
 */

import { asBody } from "../value/reading.js";
import { explain } from "./failures.js";
import type { Address } from "./route.js";
import { dial, lookupBy } from "./sockets.js";
import type { Chooser } from "./transport.js";

const MAGIC = "tenure\r\n";
/** Most bytes of a handshake. */
const FRAME_BYTES = 4096;
/** The first bytes of a server that expected TLS. */
const TLS_ALERT = [0x15, 0x03];
/** What to do about an endpoint that is no node. */
export const ADVICE = "give the address of a node, such as 127.0.0.1:7601";
export const NEEDS_TLS =
  "the node needs TLS (it expects TLS: give a ca, or set TENURE_CA, or use https:// in the endpoint)";

/** The bytes of a handshake. No other frame follows, so any version of the protocol will do. */
function hello(credential: string | undefined): Uint8Array {
  const handshake = JSON.stringify({
    protocols: { min: 3, max: 65535 },
    build: { build: "typescript", min: 1, max: 65535 },
    cluster_id: null,
    role: "client",
    credential: credential ?? null,
  });
  const frame = new TextEncoder().encode(handshake);
  const whole = new Uint8Array(MAGIC.length + 4 + frame.length);
  whole.set(new TextEncoder().encode(MAGIC));
  new DataView(whole.buffer).setUint32(MAGIC.length, frame.length, true);
  whole.set(frame, MAGIC.length + 4);
  return whole;
}

/** The answer to a handshake: the node's HTTP address, or why there is none. */
export type Handshake = { readonly http: string } | { readonly why: string };

/** Reads the answer to a handshake. */
export function readHandshake(answer: Uint8Array): Handshake {
  if (answer.length === 0) {
    const why =
      "it closes connections without responding: if it is not a Tenure node, " +
      `${ADVICE}; if the node needs TLS, give a ca`;
    return { why };
  }
  if (TLS_ALERT.every((byte, place) => answer[place] === byte)) {
    return { why: NEEDS_TLS };
  }
  let body: unknown;
  try {
    body = JSON.parse(new TextDecoder().decode(answer.subarray(4)));
  } catch {
    return { why: `it is not a Tenure node: ${ADVICE}` };
  }
  const { accepted, ...other } = asBody(body);
  if (accepted === undefined) {
    const [refusal] = Object.entries(other);
    const { reason } = asBody(refusal?.[1]);
    if (String(reason).includes("speaks only TLS")) {
      return { why: NEEDS_TLS };
    }
    const why = typeof reason === "string" ? reason : refusal?.[0];
    return { why: `the node refused the handshake: ${why ?? "without a reason"}` };
  }
  const { http } = asBody(accepted);
  return typeof http === "string"
    ? { http }
    : { why: "this RPC port does not tell the node's HTTP address: give that" };
}

export interface HandshakeSettings {
  readonly credential: string | undefined;
  /** PEM certificates to trust instead of the system's. */
  readonly ca: string | undefined;
  readonly budgetMs: number;
  readonly chooser: Chooser;
}

/** Sends the handshake to an RPC port. Where the platform has no sockets, it is not asked. */
export async function shakeHands(
  address: Address,
  settings: HandshakeSettings,
): Promise<Handshake> {
  const socket = dial(address, settings.ca, { lookup: lookupBy(settings.chooser) });
  if (socket === undefined) {
    return { why: `it does not speak HTTP: ${ADVICE}` };
  }
  return new Promise((resolve) => {
    let received = new Uint8Array();
    const end = (dialled: Handshake) => {
      socket.destroy();
      resolve(dialled);
    };
    socket.setTimeout(Math.max(1, settings.budgetMs), () => {
      end({ why: "timed out" });
    });
    socket.on("error", (error: Error) => {
      end({ why: explain(error) });
    });
    socket.on("data", (data: Uint8Array) => {
      received = new Uint8Array([...received, ...data]);
      if (received.length >= 4) {
        const length = new DataView(received.buffer).getUint32(0, true);
        if (received.length >= 4 + Math.min(length, FRAME_BYTES)) {
          end(readHandshake(received));
        }
      }
    });
    socket.on("close", () => {
      end(readHandshake(received));
    });
    socket.write(hello(settings.credential));
  });
}
