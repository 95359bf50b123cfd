/** How long a test waits for a condition. */
const PATIENCE_MS = 20_000;

/** Waits until `condition` gives something true, and returns that. The pause only saves CPU time. */
export async function until<T>(condition: () => T | Promise<T>): Promise<Exclude<T, false>> {
  const end = performance.now() + PATIENCE_MS;
  while (performance.now() < end) {
    const found = await condition();
    if (found) {
      return found as Exclude<T, false>;
    }
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  throw new Error(`not within ${String(PATIENCE_MS)} ms: ${condition.toString()}`);
}

/** A promise that the test resolves. */
export function latch(): { opened: Promise<void>; open: () => void } {
  const { promise: opened, resolve: open }: PromiseWithResolvers<void> = Promise.withResolvers();
  return { opened, open };
}
