/** Carries values through `JSON.parse`. A reviver is slower. */

import { randomUuid } from "./uuid.js";

export class StandIns {
  readonly #tag = `${randomUuid()}:`;
  readonly #values: unknown[] = [];

  /** The JSON that stands for a value. */
  for(value: unknown): string {
    return `"${this.#tag}${String(this.#values.push(value) - 1)}"`;
  }

  /** Parses JSON with stand-ins, and puts their values in. */
  parse(text: string): unknown {
    return this.#restore(JSON.parse(text));
  }

  #restore(value: unknown): unknown {
    if (typeof value === "string" && value.startsWith(this.#tag)) {
      return this.#values[Number(value.slice(this.#tag.length))];
    }
    if (typeof value === "object" && value !== null) {
      const parts = value as Record<string, unknown>;
      for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
        const part = this.#restore(parts[key]);
        if (part !== parts[key]) {
          parts[key] = part;
        }
      }
    }
    return value;
  }
}
