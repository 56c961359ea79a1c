/**
 * Adds the longest event-loop delay to the message of each test failure. In a test on real time, a delay of seconds
 * shows that the machine stalled. Ignore the delay for tests on virtual time, which block the event loop by design.
 */

import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeEach, type TestError } from 'vitest'

const RESOLUTION_MS = 20

// The histogram of event-loop delays for the whole test file. Tests often share a cluster, so a stall before a test
// began can also make that test fail.
const delays = monitorEventLoopDelay({ resolution: RESOLUTION_MS })
delays.enable()

async function annotate(errors: readonly TestError[] = []): Promise<void> {
  const [first] = errors
  if (first === undefined) return
  // Wait briefly, because a delay is recorded only when the histogram's timer next runs.
  await sleep(2 * RESOLUTION_MS)
  const delayMs = Math.max(0, Math.round(delays.max / 1e6) - RESOLUTION_MS)
  const note = `[longest delay of the event loop in this file: ${delayMs} ms] `
  first.message = note + first.message
  // Annotate the stack too, because the JSON report contains only the stack.
  if (first.stack !== undefined) first.stack = note + first.stack
}

beforeEach(({ onTestFailed }) => onTestFailed(({ task }) => annotate(task.result?.errors)))

// biome-ignore lint/correctness/noEmptyPattern: Vitest reads the names of fixtures from this pattern.
afterAll(async ({}, file) => {
  // Annotate the errors of the suites themselves. These come from hooks, for example when a cluster did not start.
  const suites = [file]
  for (const suite of suites) {
    await annotate(suite.result?.errors)
    suites.push(...suite.tasks.filter((task) => task.type === 'suite'))
  }
  delays.disable()
})
