/**
 * `npm run bench -- sites` measures two clusters that replicate changes to each other over a slow link. bench/README.md
 * describes the method.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type CommandLine, UsageError } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import { directFaults, kafkaFaults } from './sites/faults.ts'
import { lag } from './sites/lag.ts'
import { localWrites } from './sites/local-writes.ts'
import { Run, type SitesOptions } from './sites/run.ts'
import { shop } from './sites/shop.ts'

const PARTS: Readonly<Record<string, (run: Run) => Promise<void>>> = {
  lag,
  local: localWrites,
  faults: directFaults,
  kafka: kafkaFaults,
  shop,
}

const USAGE = `npm run bench -- sites [options]

  --part NAMES   some of ${Object.keys(PARTS).join(',')} (all: five minutes)
  --nodes N      in each site (3)
  --delay MS     of the link, in each direction (100)
  --seconds N    of the load under which the lag is measured (15)
  --rate N       sets per second in that time (a quarter of what one cluster takes)
  --cut N        seconds for which the link is cut (60)
  --build DIR    another checkout, with whose nodes a region without sites is compared (this one)
  --port-base N  first of 30 loopback ports (23400)

The exit code is 1 if a target is missed.
`

export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: runParts })
}

async function runParts(options: SitesOptions): Promise<number> {
  const run = new Run(options)
  for (const [name, part] of Object.entries(PARTS)) {
    if (!options.parts.includes(name)) continue
    console.log(`\n== ${name}`)
    await part(run)
  }
  console.log(`\n${run.misses === 0 ? 'No target was missed.' : `Missed targets: ${run.misses}`}`)
  return run.misses === 0 ? 0 : 1
}

function parse(given: CommandLine): SitesOptions {
  const build = given.path('build')
  if (build && !existsSync(join(build, 'dist/cli/main.js')))
    throw new UsageError(`--build ${build}: run \`npm run build\` there first`)
  return {
    parts: given.someOf('part', Object.keys(PARTS)) ?? Object.keys(PARTS),
    build,
    nodes: given.whole('nodes', 3, 1, 4),
    delayMs: given.number('delay', 100, 10, 500),
    loadSeconds: given.number('seconds', 15, 1, 30),
    rate: given.has('rate') ? given.whole('rate', 0, 100, 200_000) : undefined,
    cutSeconds: given.number('cut', 60, 1, 600),
    firstPort: given.whole('port-base', 23_400, 1024, 65_000),
  }
}
