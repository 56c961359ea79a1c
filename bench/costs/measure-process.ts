/** A child process that measures scenarios, and sends each result. Its arguments are the build and the scenarios. */

import { loadCounted } from './function-calls.ts'
import { type Measurement, measure } from './measure.ts'
import type { Scenario } from './scenario.ts'
import { SCENARIOS } from './scenarios.ts'

export type Result = readonly [scenario: string, measurement: Measurement]

const [folder = '', ...names] = process.argv.slice(2)
const build = await loadCounted(folder)
for (const name of names) {
  const measurement = await measure(build, SCENARIOS.get(name) as Scenario).catch((cause: unknown) => {
    throw new Error(`the scenario "${name}" failed on ${folder}`, { cause })
  })
  // Sending fails once the parent has ended, which ends this process too.
  await new Promise((resolve, reject) =>
    process.send?.([name, measurement] satisfies Result, (error: Error | null) =>
      error ? reject(error) : resolve(0),
    ),
  )
}
