/** For tests on real time. They wait for states, and their time limits only end a test that hangs. */

import { setTimeout as sleep } from 'node:timers/promises'

/** The longest wait for a state, also of `expect.poll`. */
export const WAIT_MS_MAX = 120_000

/** Options of a client whose timeouts are not the subject of the test. */
export const PATIENT = { timeout: 30_000, connectTimeout: 60_000 } as const

/** The same for a `ringcache` command. */
export const PATIENT_COMMAND = ['--timeout', '30s'] as const

/** Part of `replication` for a cluster whose failure times are not the subject of the test: a node may be silent for 3 s. */
export const PATIENT_REPLICATION = { network: 'wan' } as const

/**
 * For `expect.toSatisfy`. A read that is under way during a stall is sent again, and the nodes count it twice. The exact counts are
 * asserted on virtual time, in simulation/figures.test.ts.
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
