/** The one clock of a run: CLOCK_MONOTONIC, the same in every process of this machine. */

import { setTimeout as sleep } from 'node:timers/promises'

export function nowNs(): number {
  return Number(process.hrtime.bigint())
}

export function nowMs(): number {
  return nowNs() / 1e6
}

/** Asks every `intervalMs` until the answer is true. @throws Error that names `what`, once the time is up */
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
