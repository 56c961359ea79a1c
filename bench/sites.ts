/** `npm run bench -- sites`: two clusters that follow each other over a slow link. bench/README.md has the method. */

import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { givenOptions, numberOf, runCommand, UsageError, wholeNumberOf } from './command.ts'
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

function parse(args: readonly string[]): SitesOptions | 'help' {
  const values = valuesOf(args)
  if (values.help === true) return 'help'
  const parts = values.part?.split(',') ?? Object.keys(PARTS)
  const unknown = parts.find((name) => !Object.hasOwn(PARTS, name))
  if (unknown !== undefined) throw new UsageError(`--part ${unknown}: there is no such part`)
  const build = values.build && resolve(values.build)
  if (build && !existsSync(join(build, 'dist/cli/main.js')))
    throw new UsageError(`--build ${build}: run \`npm run build\` there first`)
  return {
    parts,
    build,
    nodes: wholeNumberOf(values.nodes ?? '3', '--nodes', 1, 4),
    delayMs: numberOf(values.delay ?? '100', '--delay', 10, 500),
    loadSeconds: numberOf(values.seconds ?? '15', '--seconds', 1, 30),
    rate: values.rate === undefined ? undefined : wholeNumberOf(values.rate, '--rate', 100, 200_000),
    cutSeconds: numberOf(values.cut ?? '60', '--cut', 1, 600),
    firstPort: wholeNumberOf(values['port-base'] ?? '23400', '--port-base', 1024, 65_000),
  }
}

function valuesOf(args: readonly string[]) {
  const text = { type: 'string' } as const
  const options = {
    part: text,
    nodes: text,
    delay: text,
    seconds: text,
    rate: text,
    cut: text,
    build: text,
    'port-base': text,
  }
  return givenOptions(args, { ...options, help: { type: 'boolean' } })
}
