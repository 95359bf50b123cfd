/** What is stored of a handler's response: the rules and the user's hooks decide. */

import type { Payload } from "../value/answers.js";
import { retryCause } from "./finality.js";
import type { HandlerResponse, Settings } from "./options.js";
import { type Head, type NotKept, type Reply, mark, write } from "./stored.js";

/** A handler's whole response, or its head and why the rest is not kept. */
export type Result = Reply | (Head & { readonly notKept: NotKept });

/** Undefined if nothing is to be stored. */
export async function payloadOf(
  result: Result,
  settings: Settings<never>,
  host: string | undefined,
): Promise<Payload | undefined> {
  const { log, store, strip, unstoredHeaders } = settings;
  const { stores = () => retryCause(result) === undefined } = settings;
  const { status } = result;
  try {
    if ("notKept" in result || result.body.length > settings.responseLimit) {
      const why = "notKept" in result ? result.notKept : "body-too-large";
      return stores(status) ? mark(status, why) : undefined;
    }
    if (!(store === undefined ? stores(status) : await store(copyOf(result)))) {
      return undefined;
    }
    if (strip === undefined) {
      return write(result, unstoredHeaders, host);
    }
    const copy = copyOf(result);
    // It would be stored unstripped if the hook has made another one in place of changing this.
    const made = await (strip as (response: HandlerResponse) => unknown)(copy);
    const { body, headers } = isResponse(made) ? made : copy;
    if (!((body as unknown) instanceof Uint8Array)) {
      throw new TypeError("the body must be bytes");
    }
    return write({ status, fields: [...headers], body }, unstoredHeaders, host);
  } catch (error) {
    log.warn(`a hook has failed, and the response is not kept: ${String(error)}`);
    return mark(status, "hook-failed");
  }
}

function copyOf({ body, fields, status }: Reply): HandlerResponse {
  const headers = new Headers(fields.map(([name, value]) => [name, value]));
  return { status, headers, body: new Uint8Array(body) };
}

function isResponse(value: unknown): value is HandlerResponse {
  return typeof value === "object" && value !== null && "headers" in value && "body" in value;
}
