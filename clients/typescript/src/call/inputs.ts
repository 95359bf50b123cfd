/** Settings as people write them: lists and text files. All clients read them alike. */

/** The items of a list, without the quotes that `docker --env-file` leaves in a value. */
export function items(listed: string): string[] {
  const parts = listed.split(/[\s,;]/).map((part) => part.replace(/^["']+|["']+$/g, ""));
  return parts.filter((item) => item !== "");
}

/** The keys are the bytes of the byte order marks. */
const ENCODING_BY_MARK: Record<string, string> = { "255,254": "utf-16le", "254,255": "utf-16be" };

/** With `\n` for each line end, and U+FFFD for what cannot be decoded. */
function decoded(file: Uint8Array | string): string {
  if (typeof file === "string") {
    return file.replace(/\r\n?/g, "\n");
  }
  const encoding = ENCODING_BY_MARK[file.subarray(0, 2).join()] ?? "utf-8";
  return decoded(new TextDecoder(encoding).decode(file));
}

/** The text of a file: UTF-8, or UTF-16 after a byte order mark. Throws for another encoding. */
export function text(file: Uint8Array): string {
  const lines = decoded(file).split("\n");
  const wrong = lines.findIndex((line) => line.includes("\0") || line.includes("\ufffd"));
  if (wrong >= 0) {
    throw new Error(`line ${String(wrong + 1)} is not UTF-8 text: save the file as UTF-8`);
  }
  return lines.map((line) => line.replace(/^\ufeff+/, "")).join("\n");
}

/** A PEM file in the strict form, in which OpenSSL skips no block. */
export function pem(file: Uint8Array | string): string {
  const lines = decoded(file)
    .replace(/[\ufeff\ufffd]/g, "")
    .replaceAll("----------BEGIN ", "-----\n-----BEGIN ")
    .split("\n");
  return lines.map((line) => line.trim() && `${line.trim()}\n`).join("");
}
