/** The holder's name of a request, by which an operator finds a stuck record's request. */

import { HOLDER_CHARACTERS } from "../client/settings.js";

const METHODS = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
const ID = /^([\da-f]{8,64}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12})$/i;
const TRACEPARENT = /^[\da-f]{2}-(?!0{32})([\da-f]{32})-[\da-f]{16}-/i;

/** `PROCESS | METHOD TEMPLATE ID`. It has no free text of the sender, which may be private. */
export function holderOf(
  process: string,
  method: string,
  template: string | undefined,
  field: (name: string) => string | undefined,
): string {
  const head = `${process} | ${METHODS.includes(method) ? method : "OTHER"}`;
  const requestId = ID.exec(field("x-request-id")?.trim() ?? "")?.[0];
  const id = requestId ?? TRACEPARENT.exec(field("traceparent") ?? "")?.[1];
  const tail = id === undefined ? "" : ` ${id}`;
  const room = HOLDER_CHARACTERS - Array.from(head + tail).length;
  if (room < 0) {
    return process;
  }
  const middle = !template || /\p{C}/u.test(template) ? "" : ` ${template}`;
  return head + Array.from(middle).slice(0, room).join("").trimEnd() + tail;
}
