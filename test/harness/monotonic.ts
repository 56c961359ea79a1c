/**
 * Reads CLOCK_MONOTONIC, which is the same in every process of this machine. Times from different processes of a test
 * run are therefore comparable.
 */

import { setTimeout as sleep } from 'node:timers/promises'

export function nowNs(): number {
  return Number(process.hrtime.bigint())
}

export function nowMs(): number {
  return nowNs() / 1e6
}

/**
 * Calls `isTrue` every `intervalMs` until it returns true.
 * @throws Error with `what` in its message, once `timeoutMs` has passed
 */
export async function pollUntil(
  what: string,
  timeoutMs: number,
  intervalMs: number,
  isTrue: () => boolean | Promise<boolean>,
): Promise<void> {
  const giveUpAt = nowMs() + timeoutMs
  while (!(await isTrue())) {
    if (nowMs() > giveUpAt) throw new Error(`${what}: not after ${timeoutMs} ms`)
    await sleep(intervalMs)
  }
}
