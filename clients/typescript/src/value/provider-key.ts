/** The idempotency keys for calls to other APIs. Providers store them, so they must never change. */

import { toUtf8 } from "./bytes.js";
import { builtin } from "./platform.js";

const NAMESPACE = "0f5fa07352055d699fd468006e777b0a";

/**
 * Returns what `Lease.idempotencyKey` returns for the lease on this scope and key. Use it to find a
 * record's call at a provider without holding the lease. The runtime must have `node:crypto`.
 */
export function idempotencyKey(scope: string, key: string, step = ""): string {
  // The web's digest is asynchronous. Without an await, every key would be "[object Promise]".
  const hash = builtin("node:crypto")?.createHash("sha1");
  if (hash === undefined) {
    throw new TypeError("idempotencyKey needs a runtime with node:crypto");
  }
  const name = `${scope}:${String(toUtf8(key).length)}:${key}:${step}`;
  const hex = hash.update(NAMESPACE, "hex").update(name).digest("hex");
  const variant = "89ab".charAt(parseInt(hex.charAt(16), 16) % 4);
  return hex.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, `$1-$2-5$3-${variant}$4-$5`);
}
