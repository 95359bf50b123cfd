/** Refuses the writes that a handler sends through its `DataSource`, beside the request's transaction. */

import type { Dialect } from "../receipts/adapter.js";
import { Joinable } from "../receipts/request.js";
import { effectOf } from "../receipts/sql/effects.js";

interface DataSource {
  readonly subscribers: object[];
  readonly options: { readonly cache?: { readonly tableName?: string } };
}

/** The query runners of this package's transactions. */
const ownRunners = new WeakSet<object>();

class StrayWrites {
  constructor(
    private readonly dataSource: DataSource,
    private readonly dialect: Dialect,
  ) {}

  beforeQuery({ query, queryRunner }: { query: string; queryRunner: object }): void {
    const request = ownRunners.has(queryRunner) ? undefined : Joinable.ofHandler;
    if (request?.lifetime.database.adapter.poolInfo?.pool !== this.dataSource) {
      return;
    }
    // A read with the option `cache` writes to this table.
    const cache = this.dataSource.options.cache?.tableName ?? "query-result-cache";
    if (effectOf(query, this.dialect) === "write" && !query.includes(cache)) {
      request.refuseStrayWrite("a repository or manager of the receipt's DataSource");
    }
  }
}

/** `manager` is that of a transaction which this package has begun. */
export function watchStrayWrites(source: object, dialect: Dialect, manager: object): void {
  const dataSource = source as DataSource;
  ownRunners.add((manager as { queryRunner: object }).queryRunner);
  // `initialize` replaces the list, and may run after the adapter is made.
  if (!dataSource.subscribers.some((subscriber) => subscriber instanceof StrayWrites)) {
    dataSource.subscribers.push(new StrayWrites(dataSource, dialect));
  }
}
