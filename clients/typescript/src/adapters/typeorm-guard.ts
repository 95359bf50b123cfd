/** Routes the queries of TypeORM's `EntityManager` through a guard. They all pass its query runner. */

import type { Lifetime } from "../receipts/lifetime.js";
import { textOf } from "../receipts/sql/effects.js";

interface QueryRunner {
  query(...given: unknown[]): Promise<unknown>;
  stream(...given: unknown[]): Promise<unknown>;
  startTransaction(isolation?: string): Promise<void>;
  commitTransaction(): Promise<void>;
  rollbackTransaction(): Promise<void>;
  release(): Promise<void>;
}

interface DataSource {
  createEntityManager(runner: QueryRunner): unknown;
}

export function guardTypeorm<Manager>(dataSource: object, tx: Manager, guard: Lifetime): Manager {
  // Methods such as `getRepository` send nothing, and must work after the response.
  guard.requestHandle = (manager) => manager;
  const runner = (tx as { queryRunner: QueryRunner }).queryRunner;
  /** How many savepoints TypeORM has open. */
  let savepoints = 0;
  const guarded = Object.create(runner) as QueryRunner;
  Object.assign(guarded, {
    query: (...given) => guard.run(() => runner.query(...given), textOf(given[0])),
    stream: (...given) => guard.run(() => runner.stream(...given), textOf(given[0])),
    startTransaction: async (isolation) => {
      savepoints += 1;
      await runner.startTransaction.call(guarded);
      // TypeORM calls rollbackTransaction after an error here, so the savepoint must exist.
      await (isolation && guard.requireIsolation(isolation));
    },
    commitTransaction: async () => {
      if (savepoints === 0) {
        return guard.commitSession();
      }
      await runner.commitTransaction.call(guarded);
      savepoints -= 1;
    },
    rollbackTransaction: async () => {
      if (savepoints === 0) {
        return guard.rollBackSession();
      }
      savepoints -= 1;
      await runner.rollbackTransaction.call(guarded);
    },
    // The connection belongs to the transaction.
    release: async () => undefined,
  } satisfies QueryRunner);
  return (dataSource as DataSource).createEntityManager(guarded) as Manager;
}
