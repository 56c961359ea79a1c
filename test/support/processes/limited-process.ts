/**
 * A child process that repeatedly calls `rateLimit`, started as `limited-process.ts ADDRESS…`. The parent sends a list
 * of rate limits, and receives each result. Sending an empty list stops the calls.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { RateLimitOptions } from '../../../src/client/options/methods.ts'
import { connect } from '../clients/built-client.ts'
import { PATIENT } from '../runner/patience.ts'

export interface NamedLimit extends RateLimitOptions {
  readonly key: string
  /** The maximum number of calls that the process makes for this rate limit. By default there is no maximum. */
  readonly callsMax?: number
}

export interface LimitedAnswer {
  readonly key: string
  readonly allowed: boolean
  readonly remaining: number
  /** When the call was sent, in milliseconds of the machine's monotonic clock. `receivedMs` uses the same clock. */
  readonly sentMs: number
  readonly receivedMs: number
}

/**
 * A message to the parent process. An empty report means that all earlier calls have ended and the process is waiting
 * for new limits.
 */
export interface LimitedReport {
  readonly answer?: LimitedAnswer
  readonly error?: string
}

/** The pause between two calls for the same rate limit. */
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
