// Waiting for a condition, with a deadline.

import { setTimeout as delay } from "node:timers/promises";

/** Generous, because the machine may be busy. No test waits this long unless it fails. */
export const TIMEOUT_MS = 30_000;
const POLL_INTERVAL_MS = 50;

/** Calls `probe` until it returns a truthy value, and returns that. An exception counts as "not yet". */
export async function eventually(what, probe) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (let last = ""; ; await delay(POLL_INTERVAL_MS)) {
    try {
      const found = await probe();
      if (found) return found;
    } catch (error) {
      last = `: ${error.message}`;
    }
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}${last}`);
  }
}
