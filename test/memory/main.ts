/**
 * The entry point of `npm run test:memory`, which fills nodes with data and runs them in memory cgroups. See
 * docs/internals/chaos.md.
 */

import { say } from '../chaos/say.ts'
import { CommandLine, UsageError, wholeNumberOf } from '../harness/command-line.ts'
import { THIS_BUILD } from '../harness/processes.ts'
import { CROWD_FORM, parseCrowd } from './crowds/crowd.ts'
import { describePlan, drawPlan, type Plan } from './plan.ts'
import { OPERATIONS, runSeed } from './runner.ts'
import { MB, VALUE_BYTES_MAX } from './values.ts'

const NAMES = Object.keys(OPERATIONS)
const USAGE = `npm run test:memory -- [options]

  --seeds N          the number of seeds (default: 1)
  --from S           the first seed (default: 1)
  --build DIR        the built checkout to test (default: this one)
  --only NAME,...    run these operations instead of the drawn ones
  --limit MB         use this memory.limit
  --values BYTES,... use these sizes of values, up to ${VALUE_BYTES_MAX}
  --crowds CROWD,... run these crowds instead of the drawn operations
  --extra MB         make the groups larger, to see by how much a peak exceeds the limit
  --port N           the first of five ports (default: 29400)
  --list             print what the seeds draw, and run nothing

Operations: ${NAMES.join(', ')}
A crowd is ${CROWD_FORM}`

async function main(given: CommandLine, signal: AbortSignal): Promise<number> {
  const first = given.whole('from', 1, 1, 2 ** 31)
  const plans = Array.from({ length: given.whole('seeds', 1, 1, 10_000) }, (_, at) =>
    planOf(first + at, given),
  )
  if (given.has('help') || given.has('list')) {
    say(given.has('help') ? USAGE : plans.map(describePlan).join('\n'))
    return 0
  }
  const setting = {
    build: given.path('build') ?? THIS_BUILD,
    firstPort: given.whole('port', 29_400, 1024, 65_000),
    extraBytes: given.whole('extra', 0, 0, 65_536) * MB,
  }
  const failed: number[] = []
  let passedCount = 0
  for (const plan of plans) {
    if (signal.aborted) return 1
    say(describePlan(plan))
    if (await runSeed(plan, setting, signal)) passedCount++
    else failed.push(plan.seed)
  }
  if (failed.length > 0) say(`Failed seeds: ${failed.join(', ')}`)
  say(`${passedCount} passed, ${failed.length} failed`)
  return failed.length === 0 && !signal.aborted ? 0 : 1
}

function planOf(seed: number, given: CommandLine): Plan {
  const valueBytes = given.list('values')?.map((text) => wholeNumberOf(text, 'values', 16, VALUE_BYTES_MAX))
  const limitMb = given.has('limit') && given.whole('limit', 256, 128, 65_536)
  const crowd = given.list('crowds')
  const only = given.someOf('only', NAMES) ?? (crowd && ['crowds'])
  return drawPlan(seed, NAMES, {
    ...(limitMb && { limitBytes: limitMb * MB }),
    ...(valueBytes && { valueBytes }),
    ...(only && { operations: [...new Set(only)] }),
    ...(crowd && { crowds: crowd.map(parseCrowd) }),
  })
}

// Aborted on a signal or an uncaught error, so that the current seed ends cleanly and its cgroups are removed.
const interruption = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => interruption.abort())
process.on('uncaughtException', (error) => {
  say(String(error.stack))
  interruption.abort()
})
try {
  process.exit(await main(new CommandLine(process.argv.slice(2), USAGE), interruption.signal))
} catch (error) {
  if (!(error instanceof UsageError)) throw error
  say(`${error.message}\n\n${USAGE}`)
  process.exit(2)
}
