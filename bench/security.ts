/**
 * `npm run bench -- security` measures the cost of each security feature by comparing a cluster with the feature and a
 * cluster without it. The exit code is 1 if a cost exceeds its limit.
 */

import type { CommandLine } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import { missingRingcache } from './peers/servers/ringcache.ts'
import type { Load } from './security/clusters.ts'
import { measureRules } from './security/rules.ts'
import { measureTls } from './security/tls.ts'

interface Measure {
  readonly what: string
  /** The highest acceptable result of `measure`, in the unit given by `unit`. */
  readonly limit: number
  readonly unit: '%' | 'µs'
  measure(load: Load): Promise<number>
}

const MEASURES: Readonly<Record<string, Measure>> = {
  tls: {
    what: 'share of the throughput of YCSB-B at concurrency 256 that TLS costs',
    limit: 35,
    unit: '%',
    measure: async (load) => 100 * (await measureTls(load)),
  },
  rules: {
    what: 'share of the throughput of YCSB-B at concurrency 256 that access rules cost',
    limit: 5,
    unit: '%',
    measure: async (load) => 100 * (await measureRules(load)),
  },
}

const USAGE = `npm run bench -- security [options]

  --only NAMES   ${Object.keys(MEASURES).join(', ')} (all)
  --passes N     of each variant (5)
  --seconds N    per pass (8)
  --keys N       (20000)
  --port-base N  first of the loopback ports used (8500)
`

interface Options extends Load {
  readonly only: readonly string[]
}

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse: optionsOf,
    run: async (options) => {
      const problem = missingRingcache()
      if (problem !== undefined) throw new Error(problem)
      let exitCode = 0
      for (const name of options.only) {
        const { what, limit, unit, measure } = MEASURES[name] as Measure
        const found = await measure(options)
        const isWithin = found <= limit
        console.log(
          `${name}: ${found.toFixed(1)} ${unit} (${what}; limit ${limit} ${unit})${isWithin ? '' : ' EXCEEDED'}`,
        )
        if (!isWithin) exitCode = 1
      }
      return exitCode
    },
  })
}

function optionsOf(given: CommandLine): Options {
  return {
    only: given.someOf('only', Object.keys(MEASURES)) ?? Object.keys(MEASURES),
    passes: given.whole('passes', 5, 1, 100),
    seconds: given.whole('seconds', 8, 1, 600),
    keys: given.whole('keys', 20_000, 100, 10_000_000),
    portBase: given.whole('port-base', 8500, 1024, 65_000),
  }
}
