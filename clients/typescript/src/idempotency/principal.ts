/** What a principal function may return. */

/**
 * The value that a principal function returns for a request that certainly has no user, whatever
 * credentials it carries. With `allowAnonymous`, that request goes to the handler without
 * deduplication. Without that option, it gets 403.
 */
export const ANONYMOUS: unique symbol = Symbol.for("tenure.anonymous");

/** The text of an HTTP token, such as the name of a header. */
export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

/** Undefined for a value whose text may be that of another principal, too. */
export function principalText(principal: unknown): string | undefined {
  if (typeof principal === "string") {
    return principal.isWellFormed() ? principal : undefined;
  }
  const isInteger = typeof principal === "bigint" || Number.isSafeInteger(principal);
  return isInteger ? String(principal) : undefined;
}

/** The `WWW-Authenticate` for an `Authorization`. A value without a space may be a bare API key. */
export function challengeFor(credentials: string): string {
  const scheme = credentials.slice(0, Math.max(0, credentials.indexOf(" ")));
  return TOKEN.test(scheme) ? scheme : "Bearer";
}
