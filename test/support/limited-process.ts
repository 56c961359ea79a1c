/**
 * A process that asks rate limits whether calls pass: `limited-process.ts ADDRESS…`. Its parent names the limits, and is told of each
 * answer. With an empty list the calls end.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { RateLimitOptions } from '../../src/client/options/methods.ts'
import { connect } from './built-client.ts'
import { PATIENT } from './patience.ts'

export interface NamedLimit extends RateLimitOptions {
  readonly key: string
  /** The most calls that the process makes for it. Default: no limit. */
  readonly callsMax?: number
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

const cache = await connect({ nodes: process.argv.slice(2), ...PATIENT })
let given: readonly NamedLimit[] = []

function report(one: LimitedReport): void {
  process.send?.(one)
}

function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6
}

async function call(limits: readonly NamedLimit[], limit: NamedLimit): Promise<void> {
  const { key, callsMax = Number.POSITIVE_INFINITY, ...options } = limit
  for (let made = 0; given === limits && made < callsMax; made++) {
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
