/** The host name under which a request was sent. A response is replayed only under that name. */

/** Keeps the line of a name within the room beside a response's own header fields. */
const HOST_CHARACTERS = 200;

/** `field` reads a request header. Undefined for an IP address, `localhost` or no name. */
export function hostOf(field: (name: string) => string | undefined): string | undefined {
  const [forwarded = ""] = field("x-forwarded-host")?.split(",", 1) ?? [];
  const given = forwarded.trim() || (field("host") ?? field(":authority") ?? "").trim();
  const [, name = ""] = /^([a-z\d._-]*?)\.?(?::\d*)?$/.exec(given.toLowerCase()) ?? [];
  return /^([\d.]*|localhost)$/.test(name) ? undefined : name.slice(0, HOST_CHARACTERS);
}
