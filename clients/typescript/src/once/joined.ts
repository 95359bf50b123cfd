/** The results of actions that wait for the end of a transaction. */

import type { Cluster } from "../call/cluster.js";
import type { Lease } from "../lease/hold.js";
import type { Join, Joinable } from "../receipts/request.js";
import type { Payload } from "../value/answers.js";

export interface JoinedResult {
  readonly cluster: Cluster;
  readonly joins: readonly Join[];
  readonly fingerprint: string | undefined;
  readonly payload: Payload | null;
  /** Resolves when the lease has ended. It never rejects. */
  readonly ending: Promise<unknown>;
}

const results = new WeakMap<Joinable, Map<string, JoinedResult>>();
const loggedScopes = new WeakMap<Joinable, Set<string>>();

const nameOf = (scope: string, key: string) => `${scope}\n${key}`;

/** The result that an earlier call has left for this record in one of these transactions. */
export function findJoined(
  cluster: Cluster,
  scope: string,
  key: string,
  around: readonly Joinable[],
): JoinedResult | undefined {
  return around
    .map((transaction) => results.get(transaction)?.get(nameOf(scope, key)))
    .find((result) => result?.cluster === cluster);
}

/** Calls `record` after all of the lease's transactions have committed, or abandons the lease. */
export function recordAfterCommit(
  cluster: Cluster,
  lease: Lease,
  payload: Payload | null,
  record: () => Promise<unknown>,
  logsRollback: boolean,
): void {
  const { fingerprint, joins = [], key, scope } = lease;
  const ending = firstRollback(joins)
    .then((undone) => {
      if (undone === undefined) {
        return record();
      }
      if (logsRollback) {
        logRollback(cluster, scope, undone.transaction);
      }
      return lease.endAfter("cut_off");
    })
    .catch((error: unknown) => {
      cluster.log.warn(`${scope}: ${String(error)}`);
    });
  const result = { cluster, joins, fingerprint, payload, ending };
  // An inner transaction must not wait for an outer one.
  const isDecided = () =>
    joins.some(({ isUndone }) => isUndone) || joins.every(({ transaction }) => !transaction.isOpen);
  for (const { transaction } of joins) {
    const byName = results.get(transaction) ?? new Map<string, JoinedResult>();
    results.set(transaction, byName.set(nameOf(scope, key), result));
    transaction.completions.push(async () => (isDecided() ? ending : undefined));
  }
}

function firstRollback(joins: readonly Join[]): Promise<Join | undefined> {
  return new Promise((resolve) => {
    const settled = joins.map(async (join) => {
      if (!(await join.committed)) {
        resolve(join);
      }
    });
    void Promise.all(settled).then(() => {
      resolve(undefined);
    });
  });
}

function logRollback(cluster: Cluster, scope: string, transaction: Joinable): void {
  const logged = loggedScopes.get(transaction) ?? new Set();
  if (!logged.has(scope)) {
    loggedScopes.set(transaction, logged.add(scope));
    cluster.log.warn(
      `${scope}: the writes of an action were rolled back, so it will run again with mayHaveRun. ` +
        "If it also has an effect outside the database, pass join: false and move the writes out",
    );
  }
}
