/** A clock for tests whose short timeouts and leases must not expire because the machine is busy. */

import os from "node:os";

/** The most that the clock moves between two readings. */
const STEP_MS = 5;

/**
 * Makes the client's clocks stand still while this process stalls. Returns what undoes it.
 *
 * It does not help against a stall of another process, and the runtime's own timers do not follow it.
 */
export function ignoreStalls(): () => void {
  const [now, uptime] = [performance.now.bind(performance), os.uptime];
  let [readAt, stalledMs] = [now(), 0];
  const read = () => {
    const time = now();
    stalledMs += Math.max(0, time - readAt - STEP_MS);
    readAt = time;
    return time - stalledMs;
  };
  performance.now = read;
  // Otherwise a long stall would count as a sleep of the machine.
  os.uptime = () => uptime() - stalledMs / 1000;
  // A process that only waits does not stall.
  const ticker = setInterval(read, STEP_MS / 2).unref();
  return () => {
    clearInterval(ticker);
    performance.now = now;
    os.uptime = uptime;
  };
}
