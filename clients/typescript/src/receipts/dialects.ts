/** What differs between databases: statements and error codes. See `docs/internals/receipts.md`. */

import { fromUtf8, toUtf8 } from "../value/bytes.js";

/** Runs a statement that is given as a tagged template. Each value of a row is a text or null. */
export type Query = (
  template: readonly string[],
  ...values: (string | null | Verbatim)[]
) => Promise<Record<string, string | null | undefined>[]>;

/** A part of a statement that is no parameter. */
export interface Verbatim {
  readonly sql: string;
}

/** The primary key of a receipt. */
export interface Name {
  readonly scope: string;
  readonly key: string;
  readonly step: string;
}

/** One try to write a receipt. */
export interface Claim extends Name {
  readonly fingerprint: string | null;
  readonly attempt: string;
  readonly waitMs: number;
}

/** The columns of a result. `result` is in hex digits. */
export interface Columns {
  readonly result: string | null;
  readonly type: string | null;
  readonly attributes: string | null;
}

export interface Row extends Columns {
  readonly fingerprint: string | null;
  readonly attempt: string | null;
}

/**
 * A claim has inserted the row, and `store` tells whether it could finish that row, while `discard`
 * deletes it; or it has found one; or the row was swept in between.
 */
export type Claimed =
  { store(columns: Columns): Promise<boolean>; discard(): Promise<boolean> } | Row | undefined;

/** "conflict" is a serialization failure or a deadlock. */
export type Failure = "conflict" | "locked" | "constraint" | "no table";

export interface Statements {
  readonly quote: string;
  placeholder(place: number): string;
  /** The property of a driver's error that has its code. */
  readonly codeField: string;
  classify(code: string): Failure | undefined;
  schema(table: string): string;
  claim(query: Query, table: Verbatim, claim: Claim): Promise<Claimed>;
  /** Takes no row lock. `waitMs` limits the wait for the table, for the rest of the transaction. */
  read(query: Query, table: Verbatim, name: Name, waitMs?: number): Promise<Row | undefined>;
  isolation(query: Query): Promise<string>;
  /** Only for a database in which an error can end the transaction, so that later statements commit. */
  hasRolledBack?(query: Query, failure: Failure): Promise<boolean>;
  /** Returns the number of deleted rows. */
  sweep(query: Query, table: Verbatim, olderThanMs: number, batch: number): Promise<number>;
}

const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export function toHex(data: Uint8Array | string): string {
  let hex = "";
  for (const byte of typeof data === "string" ? toUtf8(data) : data) {
    hex += HEX[byte] ?? "";
  }
  return hex;
}

export function fromHex(hex: string): Uint8Array {
  const bytes = new Uint8Array(hex.length / 2);
  return bytes.map((_, place) => Number.parseInt(hex.slice(2 * place, 2 * place + 2), 16));
}

export function textOfHex(hex: string | null | undefined): string | null {
  return typeof hex === "string" ? fromUtf8(fromHex(hex)) : null;
}
