/** The kinds of long work that `bench latency` causes, and what their implementations share. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { VALUE_BYTES } from './deployment.ts'

/** The descriptions, in the order of a run. "Extra" entries are a fifth as many as the cache was filled with. */
export const WORK = {
  nothing: 'nothing',
  metrics: 'metrics, every second',
  connections: '200 clients connect',
  scan: 'a scan of all keys',
  'big-keys': 'a search for big keys',
  mget: 'reads in bulk',
  large: 'values of 1 MB',
  huge: 'values of 10 MB',
  messages: 'messages to 50 clients',
  mset: 'writes in bulk',
  tag: 'a tag is invalidated',
  pattern: 'a pattern is invalidated',
  clear: 'a region is cleared',
  expiry: 'entries expire together',
  eviction: 'a budget is lowered',
  policy: 'the eviction policy changes',
  cleanup: 'the job cleanup',
  compact: 'the job compact',
  verify: 'replicas are verified',
  backup: 'a backup',
  restore: 'a restore',
  handover: 'a node hands over',
  repair: 'a node crashes and returns',
  snapshot: 'a snapshot',
} as const

export type WorkName = keyof typeof WORK

/** Only a cluster of several servers has these kinds. */
export const CLUSTER_WORK: readonly WorkName[] = ['handover', 'repair']

export interface Work {
  prepare?(): Promise<unknown>
  /** Resolves when the work has ended. Work with pauses resolves with the time between them. */
  run(): Promise<unknown>
}

export type Works = Partial<Record<WorkName | 'fill', Work>>

export const HOUR_MS = 3_600_000
const BATCH = 500
const POOL = randomBytes(12_000_000)

/** Returns bytes that cannot be compressed. */
export function randomValue(bytes: number = VALUE_BYTES): Buffer {
  const at = Math.floor(Math.random() * (POOL.length - bytes))
  return POOL.subarray(at, at + bytes)
}

export async function inBatches(count: number, run: (keys: string[]) => Promise<unknown>): Promise<void> {
  for (let from = 0; from < count; from += BATCH)
    await run(Array.from({ length: BATCH }, (_, i) => `key:${from + i}`))
}

export function repeated(count: number, pauseMs: number, step: () => Promise<unknown>): Work {
  return {
    async run() {
      let workedMs = 0
      for (let i = 0; i < count; i++) {
        const startMs = performance.now()
        await step()
        workedMs += performance.now() - startMs
        await sleep(pauseMs)
      }
      return { workedMs }
    },
  }
}

export async function until(isDone: () => Promise<boolean>, pauseMs = 25): Promise<void> {
  while (!(await isDone())) await sleep(pauseMs)
}

/** Writes entries that expire at one moment, and resolves at that moment. */
export async function untilExpiry(
  count: number,
  write: (expiresAtMs: number) => Promise<unknown>,
): Promise<void> {
  const expiresAtMs = Date.now() + 1000 + count / 20
  await write(expiresAtMs)
  await sleep(Math.max(0, expiresAtMs - Date.now()))
}
