/** Bytes as text, and back. `Buffer` is several times as fast as the web's functions. */

import { builtin, isNode } from "./platform.js";

const NodeBuffer = builtin("node:buffer")?.Buffer;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true });
/** How many bytes are turned into text at a time: more arguments than this overflow the stack. */
const CHUNK_BYTES = 8192;
/** Up to this size, a copy costs less than a view. */
const SMALL_BYTES = 4096;

export function toUtf8(text: string): Uint8Array<ArrayBuffer> {
  return NodeBuffer === undefined ? encoder.encode(text) : unshared(NodeBuffer.from(text));
}

/** A small Buffer is a part of a shared pool, and must be copied. */
function unshared(bytes: Buffer<ArrayBuffer>): Uint8Array<ArrayBuffer> {
  const { buffer, length } = bytes;
  return length > SMALL_BYTES && length === buffer.byteLength
    ? new Uint8Array(buffer)
    : new Uint8Array(bytes);
}

/** Throws a TypeError if the bytes are not UTF-8. */
export function fromUtf8(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

export function toBase64(bytes: Uint8Array): string {
  if (NodeBuffer !== undefined) {
    const isView = bytes instanceof Uint8Array && bytes.length > SMALL_BYTES;
    const buffer = isView
      ? NodeBuffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
      : NodeBuffer.from(bytes);
    return buffer.toString("base64");
  }
  let text = "";
  for (let start = 0; start < bytes.length; start += CHUNK_BYTES) {
    text += String.fromCharCode(...bytes.subarray(start, start + CHUNK_BYTES));
  }
  return btoa(text);
}

/** Undefined if the text is not padded standard base64. */
export function fromBase64(text: string): Uint8Array | undefined {
  if (text.length % 4 !== 0) {
    return undefined;
  }
  if (NodeBuffer === undefined || !isNode) {
    return /^[A-Za-z0-9+/]*={0,2}$/.test(text) ? decodeBase64(text) : undefined;
  }
  // Node.js skips other characters, except those of base64url and those beyond ASCII.
  const bytes = NodeBuffer.from(text, "base64");
  const padding = text.endsWith("==") ? 2 : text.endsWith("=") ? 1 : 0;
  const isWhole = bytes.length === (text.length / 4) * 3 - padding;
  const isStandard = !text.includes("-") && !text.includes("_");
  return isWhole && isStandard && NodeBuffer.byteLength(text) === text.length
    ? unshared(bytes)
    : undefined;
}

function decodeBase64(text: string): Uint8Array {
  return NodeBuffer === undefined
    ? Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0))
    : unshared(NodeBuffer.from(text, "base64"));
}

/** The parts, one after the other. */
export function concat(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let place = 0;
  for (const part of parts) {
    whole.set(part, place);
    place += part.length;
  }
  return whole;
}

/** The SHA-256 of a text or of bytes, in hex digits. */
export async function sha256(data: string | Uint8Array): Promise<string> {
  // The web's function takes a round trip through the thread pool.
  const nodeCrypto = isNode ? builtin("node:crypto") : undefined;
  if (nodeCrypto !== undefined) {
    return nodeCrypto.createHash("sha256").update(data).digest("hex");
  }
  const bytes = typeof data === "string" ? toUtf8(data) : new Uint8Array(data);
  const hash = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(hash, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
