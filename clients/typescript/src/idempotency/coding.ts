/** A stored response has the content coding of the first exchange. A retry may not accept it. */

import { concat } from "../value/bytes.js";
import { builtin } from "../value/platform.js";
import type { Reply } from "./stored.js";

/** Most bytes of a decoded body. */
const DECODED_BYTES = 32 * 1024 * 1024;
/** The codings that are decoded, with their function in `node:zlib`. */
const DECODERS = new Map([
  ["gzip", "gunzip"],
  ["deflate", "inflate"],
  ["br", "brotliDecompress"],
  ["zstd", "zstdDecompress"],
]);
/** The fields that are about the coded bytes. */
const OF_THE_CODING = [
  "content-encoding",
  "content-digest",
  "repr-digest",
  "digest",
  "content-md5",
];

/** The response for a retry with this Accept-Encoding, or the coding that it would have to accept. */
export async function recode(stored: Reply, accepted = ""): Promise<Reply | string> {
  const codings = stored.fields.filter(([name]) => name === "content-encoding");
  const coding = nameOf(codings.map(([, value]) => value).join());
  if (!DECODERS.has(coding) || stored.body.length === 0 || accepts(accepted, coding)) {
    return stored;
  }
  try {
    const fields = stored.fields.filter(([name]) => !OF_THE_CODING.includes(name));
    return { status: stored.status, fields, body: await decode(stored.body, coding) };
  } catch {
    return coding;
  }
}

function nameOf(coding: string): string {
  const name = coding.trim().toLowerCase();
  return name === "x-gzip" ? "gzip" : name;
}

function accepts(accepted: string, coding: string): boolean {
  const offers = accepted.split(",").map((offer) => offer.split(";").map(nameOf));
  const offer = offers.find(([name]) => name === coding) ?? offers.find(([name]) => name === "*");
  const weight = offer?.find((parameter) => parameter.startsWith("q="));
  return offer !== undefined && Number(weight?.slice(2) ?? 1) > 0;
}

type Decoder = (
  body: Uint8Array,
  options: { maxOutputLength: number },
  done: (error: Error | null, decoded: Uint8Array) => void,
) => void;

async function decode(body: Uint8Array, coding: string): Promise<Uint8Array> {
  const zlib = builtin("node:zlib") as Record<string, Decoder | undefined> | undefined;
  const decoder = zlib?.[DECODERS.get(coding) ?? ""];
  if (decoder !== undefined) {
    return new Promise((resolve, reject) => {
      decoder(body, { maxOutputLength: DECODED_BYTES }, (error, decoded) => {
        if (error === null) {
          resolve(decoded);
        } else {
          reject(error);
        }
      });
    });
  }
  const blob = new Blob([body as Uint8Array<ArrayBuffer>]);
  const stream = blob.stream().pipeThrough(new DecompressionStream(coding as "gzip"));
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of stream as ReadableStream<Uint8Array>) {
    chunks.push(chunk);
    if ((size += chunk.length) > DECODED_BYTES) {
      throw new RangeError("the decoded body is too large");
    }
  }
  return concat(chunks);
}
