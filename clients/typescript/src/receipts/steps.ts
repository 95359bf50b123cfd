/** What a lease remembers of its transactions. */

import { InvalidArgument, ReceiptError } from "../value/errors.js";

/** An error blocks the step: the record must not be completed, unless a retry succeeds. */
export type StepState = "running" | "committed" | Error;

/** No valid step has this name, so no later transaction clears its failure. */
const REFUSED = "\0";

export class Steps {
  readonly #states = new Map<string, StepState>();
  /** The failures of receipts that certainly have no effect. They also block their steps. */
  readonly #failures = new Map<string, Error>();

  /** Whether a receipt exists, or may. */
  get hasReceipt(): boolean {
    return this.#states.size > 0;
  }

  /** Why the record must not be completed. */
  get blocker(): Error | undefined {
    const open = [...this.#states.values()].find((state) => state !== "committed");
    return open === "running"
      ? new ReceiptError("a transaction is still running: await it before the action ends")
      : (open ?? this.#failures.values().next().value);
  }

  /** Marks a step as running, and returns its state before that. */
  begin(step: string): Error | undefined {
    const before = this.#states.get(step);
    if (typeof before === "string") {
      const used = `${JSON.stringify(step)} is already used under this lease`;
      throw new InvalidArgument(`${used}: a further transaction needs a step of its own`, "step");
    }
    this.#states.set(step, "running");
    return before;
  }

  /** Keeps an action that catches an invalid transaction's error from completing without its writes. */
  unlessRefused<T>(check: () => T): T {
    try {
      return check();
    } catch (error) {
      this.fail(REFUSED, error);
      throw error;
    }
  }

  fail(step: string, error: unknown): void {
    this.#failures.set(step, error instanceof Error ? error : new ReceiptError(String(error)));
  }

  end(step: string, state: StepState | undefined): void {
    if (state === "committed") {
      this.#failures.delete(step);
    }
    if (state === undefined) {
      this.#states.delete(step);
    } else {
      this.#states.set(step, state);
    }
  }
}
