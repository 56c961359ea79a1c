/**
 * Provides generous timeouts for tests on real time. Such tests wait for conditions, and their time limits serve only
 * to end a test that hangs.
 */

import { setTimeout as sleep } from 'node:timers/promises'

/** The longest time that a test waits for a condition, including with `expect.poll`. */
export const WAIT_MS_MAX = 120_000

/** Generous client timeouts, for tests that do not test timeouts. */
export const PATIENT = { timeout: 30_000, connectTimeout: 60_000 } as const

/** The arguments that give a `ringcache` command a generous timeout, for tests that do not test timeouts. */
export const PATIENT_COMMAND = ['--timeout', '30s'] as const

/**
 * The `replication` options that tolerate a node being unresponsive for 3 s, for tests that do not test failure
 * detection.
 */
export const PATIENT_REPLICATION = { network: 'wan' } as const

/**
 * Returns a predicate for `expect.toSatisfy` that checks a minimum count. Tests on real time cannot expect an exact
 * count, because a read that is in flight during a stall is sent again and counted twice.
 * simulation/guarantees/figures.test.ts asserts the exact counts on virtual time.
 */
export function atLeast(least: number): (count: number) => boolean {
  return (count) => count >= least
}

export async function until(condition: () => boolean | Promise<boolean>, intervalMs = 2): Promise<void> {
  const giveUpMs = performance.now() + WAIT_MS_MAX
  while (!(await condition())) {
    if (performance.now() > giveUpMs) throw new Error(`does not hold within ${WAIT_MS_MAX} ms: ${condition}`)
    await sleep(intervalMs)
  }
}
