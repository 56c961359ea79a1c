/**
 * Adds the longest delay of the event loop to each failure. A delay of seconds in a test on real time shows that the machine
 * stalled. A test on virtual time computes without a pause, so its delay means nothing.
 */

import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeEach, type TestError } from 'vitest'

const RESOLUTION_MS = 20

// Tests often share a cluster, so a stall before a test can matter too. The histogram covers the whole file.
const delays = monitorEventLoopDelay({ resolution: RESOLUTION_MS })
delays.enable()

async function annotate(errors: readonly TestError[] = []): Promise<void> {
  const [first] = errors
  if (first === undefined) return
  // A delay is recorded when the timer of the histogram runs again.
  await sleep(2 * RESOLUTION_MS)
  const delayMs = Math.max(0, Math.round(delays.max / 1e6) - RESOLUTION_MS)
  const note = `[longest delay of the event loop in this file: ${delayMs} ms] `
  first.message = note + first.message
  // The JSON report has only the stack.
  if (first.stack !== undefined) first.stack = note + first.stack
}

beforeEach(({ onTestFailed }) => onTestFailed(({ task }) => annotate(task.result?.errors)))

// biome-ignore lint/correctness/noEmptyPattern: Vitest reads the names of fixtures from this pattern.
afterAll(async ({}, file) => {
  // These are the failures of hooks, such as a cluster that did not start.
  const suites = [file]
  for (const suite of suites) {
    await annotate(suite.result?.errors)
    suites.push(...suite.tasks.filter((task) => task.type === 'suite'))
  }
  delays.disable()
})
