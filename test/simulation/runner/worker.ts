/** A worker process of `npm run simulate`: runs the seeds that it receives and returns the results. */

import { RULES, type Rule } from '../../../src/kernel/rule-switch.ts'
import { addCoverage, type Coverage, noCoverage } from '../harness/coverage.ts'
import type { ScenarioLimits } from '../harness/scenario.ts'
import { type RunKind, SIMULATIONS } from './kinds.ts'

export interface SeedTask {
  readonly seeds: readonly number[]
  readonly limits: ScenarioLimits
  /** A safety rule that the nodes break on purpose, to check that the simulation detects the consequences. */
  readonly broken?: Rule
  /** The kind of simulation to run. The default is `cache`. */
  readonly kind?: RunKind
}

export interface SeedAnswer {
  readonly failures: readonly { readonly seed: number; readonly violations: readonly string[] }[]
  readonly coverage: Coverage
  readonly errors: readonly (readonly [string, number])[]
}

// Stack traces are disabled, because a simulation creates many errors and nothing reads their stacks.
Error.stackTraceLimit = 0

async function run({ seeds, limits, broken, kind = 'cache' }: SeedTask): Promise<SeedAnswer> {
  const coverage = noCoverage()
  const errors = new Map<string, number>()
  const failures: { seed: number; violations: readonly string[] }[] = []
  for (const seed of seeds) {
    const report = await SIMULATIONS[kind](seed, {
      limits,
      ...(broken === undefined ? {} : { brokenRules: new Set([broken]) }),
    })
    addCoverage(coverage, report.coverage)
    for (const [code, count] of report.errors) errors.set(code, (errors.get(code) ?? 0) + count)
    if (report.violations.length === 0) continue
    failures.push({ seed, violations: report.violations })
    // The broken rule was detected, so the other seeds are not needed.
    if (broken !== undefined) break
  }
  return { failures, coverage, errors: [...errors] }
}

process.on('message', (task: SeedTask) => {
  if (task.broken !== undefined && !RULES.includes(task.broken)) throw new Error(`no rule ${task.broken}`)
  void run(task).then((answer) => process.send?.(answer))
})
