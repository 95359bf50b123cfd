/** An adapter, with the statements of its dialect. It checks what the adapter does. */

import { fromUtf8 } from "../value/bytes.js";
import { InvalidArgument, ReceiptError } from "../value/errors.js";
import type { Isolation, ReceiptAdapter } from "./adapter.js";
import type { Failure, Name, Query, Row, Statements, Verbatim } from "./dialects.js";
import { type PgClient, type PgPool, pgAdapter } from "./postgres.js";
import { mysql } from "./sql/mysql.js";
import { postgresql } from "./sql/postgresql.js";

/** What calls take as their database. */
export type Db<Tx = unknown> = ReceiptAdapter<Tx> | PgPool | PgClient;

export function statementsOf(dialect: string): Statements {
  if (dialect !== "postgresql" && dialect !== "mysql") {
    throw new InvalidArgument('must be "postgresql" or "mysql"', "dialect");
  }
  return dialect === "mysql" ? mysql : postgresql;
}

export function tableOf({ quote }: Statements, schema: string | undefined): string {
  if (schema === undefined) {
    return "tenure_receipts";
  }
  if (typeof schema !== "string" || !/^[^\0]+$/.test(schema)) {
    throw new InvalidArgument("must be a name that is not empty and has no NUL", "schema");
  }
  return `${quote}${schema.replaceAll(quote, quote + quote)}${quote}.tenure_receipts`;
}

export class Database<Tx = unknown> {
  readonly adapter: ReceiptAdapter<Tx>;
  readonly statements: Statements;
  readonly table: Verbatim;
  /** What the program has passed. */
  readonly given: Db<Tx>;

  constructor(db: Db<Tx>) {
    this.given = db;
    const isAdapter = "dialect" in (Object(db) as object) && "transaction" in db && "query" in db;
    this.adapter = (isAdapter ? db : pgAdapter(db as PgClient)) as ReceiptAdapter<Tx>;
    if (typeof this.adapter.dialect !== "string") {
      throw new InvalidArgument("must be an adapter, such as drizzleAdapter(db)", "db");
    }
    this.statements = statementsOf(this.adapter.dialect);
    this.table = { sql: tableOf(this.statements, this.adapter.schema) };
  }

  /** Runs `work` in a transaction. Its own error is thrown, whatever the adapter makes of that. */
  async transaction<T>(
    work: (query: Query, tx: Tx) => Promise<T>,
    isolation?: Isolation,
  ): Promise<T> {
    const { adapter } = this;
    const setsLevel = isolation !== undefined && adapter.transactionAt === undefined;
    const seen: { isCalled: boolean; end?: { value: T } | { error: unknown } } = {
      isCalled: false,
    };
    const fn = async (tx: Tx) => {
      try {
        if (seen.isCalled) {
          throw new ReceiptError("the adapter must not retry a transaction");
        }
        seen.isCalled = true;
        const query = this.queryIn(tx);
        if (setsLevel) {
          await query`SET TRANSACTION ISOLATION LEVEL ${{ sql: isolation }}`;
        }
        seen.end = { value: await work(query, tx) };
      } catch (error) {
        seen.end = { error };
        throw error;
      }
    };
    try {
      await (isolation === undefined || setsLevel
        ? adapter.transaction(fn)
        : adapter.transactionAt?.(isolation, fn));
    } catch (error) {
      throw seen.end !== undefined && "error" in seen.end ? seen.end.error : error;
    }
    if (seen.end === undefined) {
      throw new ReceiptError("the adapter's transaction has returned before its function");
    }
    if ("error" in seen.end) {
      throw seen.end.error;
    }
    return seen.end.value;
  }

  /** Reads a receipt that has its result, without waiting for an open transaction. `waitMs` is for a locked table. */
  async finished(name: Name, waitMs?: number): Promise<Row | undefined> {
    // Under SERIALIZABLE, MySQL locks what it reads.
    const level = "transactionAt" in this.adapter ? "read committed" : undefined;
    const row = await this.transaction(
      (query) => this.statements.read(query, this.table, name, waitMs),
      level,
    );
    return row?.result === null ? undefined : row;
  }

  /** Whether the error of a query has ended its transaction. */
  async hasRolledBack(tx: Tx, error: unknown): Promise<boolean> {
    const failure = this.classify(error);
    const asked = failure && this.statements.hasRolledBack?.(this.queryIn(tx), failure);
    return asked?.catch(() => true) ?? false;
  }

  classify(thrown: unknown): Failure | undefined {
    const { adapter, statements } = this;
    const errors = new Set([thrown]);
    for (const error of errors) {
      const { cause, [statements.codeField]: code } = Object(error) as Record<string, unknown>;
      const failure = statements.classify(String(adapter.errorCode?.(error) ?? code));
      if (failure !== undefined) {
        return failure;
      }
      errors.add(cause ?? error);
    }
    return undefined;
  }

  /** Adds the remedy to the error for a missing table. */
  explain(error: unknown): unknown {
    const { sql } = this.table;
    const message = `the table ${sql} does not exist. Create it:\n${this.statements.schema(sql)}`;
    return this.classify(error) === "no table"
      ? new ReceiptError(message, { cause: error })
      : error;
  }

  queryIn(tx: Tx): Query {
    return async (template, ...given) => {
      const [parts, values] = [[] as string[], [] as (string | null)[]];
      let part = template[0]?.trimStart() ?? "";
      given.forEach((value, place) => {
        if (typeof value === "string" || value === null) {
          parts.push(part);
          values.push(value);
          part = "";
        } else {
          part += value.sql;
        }
        part += template[place + 1] ?? "";
      });
      parts.push(part);
      const sql = parts.reduce(
        (text, next, place) => text + this.statements.placeholder(place) + next,
      );
      const rows = await this.adapter.query(tx, sql, values, parts);
      // For a statement without rows, a driver may return a summary.
      return Array.isArray(rows) ? rows.map(toTexts) : [];
    };
  }
}

function toTexts(row: object): Record<string, string | null> {
  const columns = Object.entries(row as Record<string, string | Uint8Array | null>);
  return Object.fromEntries(
    columns.map(([name, value]) => [name, value instanceof Uint8Array ? fromUtf8(value) : value]),
  );
}
