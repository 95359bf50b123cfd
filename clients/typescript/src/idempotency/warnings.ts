/** Warnings about the code of a route. Each is logged once per route. */

import type { Log } from "../call/log.js";

/** A route of the application. */
export interface RouteName {
  /**
   * The route's identity, which all of its requests share: its template, or an object of the
   * framework.
   */
  readonly id: object | string;
  /** The template, or else the path of a request. */
  readonly path: string;
}

const UNUSED =
  "succeeded without using the request's transaction, so its receipt protects none of its writes. " +
  "Write through transactionOf or withTransaction. If the route writes nothing, set warnUnusedReceipt: false";

export class RouteWarnings {
  readonly #byObject = new WeakMap<object, Set<string>>();
  readonly #byTemplate = new Set<string>();

  constructor(private readonly log: Pick<Log, "warn">) {}

  warnUnused(method: string, { id, path }: RouteName): void {
    const isTemplate = typeof id === "string";
    const logged = isTemplate ? this.#byTemplate : (this.#byObject.get(id) ?? new Set());
    const entry = `${method} ${isTemplate ? id : ""}`;
    if (!isTemplate) {
      this.#byObject.set(id, logged);
    }
    if (!logged.has(entry)) {
      logged.add(entry);
      this.log.warn(`${method} ${JSON.stringify(path)} ${UNUSED}`);
    }
  }
}

/** The route with this template, if the framework has given one. */
export function routeNamed(template: unknown): RouteName | undefined {
  return typeof template === "string" ? { id: template, path: template } : undefined;
}
