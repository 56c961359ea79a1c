/**
 * `npm run check-history -- FILE…` checks whether recorded histories (JSON lines, see src/testing/history.ts) are
 * linearizable. The exit code is 0 only if every history is linearizable.
 */

import { readFileSync } from 'node:fs'
import { parseHistory } from '../src/testing/history.ts'
import { checkLinearizability, describeViolation } from '../src/testing/linearizability.ts'
import { scriptArguments } from './script-arguments.ts'

const USAGE = `Usage: npm run check-history -- [--steps N] FILE...

Checks whether recorded histories are linearizable.

  --steps N   gives up on a key after this many steps (default: 2000000)`

const { values, positionals } = scriptArguments(USAGE, {
  allowPositionals: true,
  options: { steps: { type: 'string', default: '2000000' } },
})

if (positionals.length === 0) {
  console.error('name the files to check: npm run check-history -- history.jsonl')
  process.exitCode = 2
}
for (const file of positionals) {
  const report = checkLinearizability(parseHistory(readFileSync(file, 'utf8')), {
    stepsMax: Number(values.steps),
  })
  console.log(
    `${file}: ${report.verdict}; ${report.operations} operations on ${report.keys} keys, ${report.steps} steps`,
  )
  for (const violation of report.violations) console.log(describeViolation(violation))
  for (const key of report.undecided)
    console.log(`key ${JSON.stringify(key)}: not decided in ${values.steps} steps`)
  if (report.verdict !== 'linearizable') process.exitCode = 1
}
