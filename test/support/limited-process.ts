/**
 * A process that asks rate limits whether calls pass: `limited-process.ts ADDRESS…`. Its parent names the limits, and is told of each
 * answer. With an empty list the calls end.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { RateLimitOptions } from '../../src/client/options/methods.ts'

export interface NamedLimit extends RateLimitOptions {
  readonly key: string
}

export interface LimitedAnswer {
  readonly key: string
  readonly allowed: boolean
  readonly remaining: number
  /** By the monotonic clock of the machine, in milliseconds. */
  readonly sentMs: number
  readonly receivedMs: number
}

/** Without an answer: the process has ended the calls of before, and waits for limits. */
export interface LimitedReport {
  readonly answer?: LimitedAnswer
  readonly error?: string
}

/** Between two calls for one limit. */
const PACE_MS = 20

// Starts faster than the source does.
const build = new URL('../../dist/index.js', import.meta.url).href
const { connect } = (await import(build)) as typeof import('../../src/index.ts')
const cache = await connect({ nodes: process.argv.slice(2), connectTimeout: 20_000, timeout: 30_000 })
let given: readonly NamedLimit[] = []

function report(one: LimitedReport): void {
  process.send?.(one)
}

function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6
}

async function call(limits: readonly NamedLimit[], { key, ...options }: NamedLimit): Promise<void> {
  while (given === limits) {
    const sentMs = nowMs()
    try {
      const { allowed, remaining } = await cache.rateLimit(key, options)
      report({ answer: { key, allowed, remaining, sentMs, receivedMs: nowMs() } })
    } catch (error) {
      report({ error: String(error) })
    }
    await sleep(PACE_MS)
  }
}

let calls = Promise.resolve()
process.on('message', (limits: readonly NamedLimit[]) => {
  given = limits
  calls = calls.then(async () => {
    await Promise.all(limits.map((one) => call(limits, one)))
    if (limits.length === 0) report({})
  })
})
process.on('disconnect', () => process.exit())
report({})
