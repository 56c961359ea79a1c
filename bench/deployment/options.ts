/** The options that `bench network` and `bench like-for-like` share. */

import type { CommandLine } from '../../test/harness/command-line.ts'
import type { Row } from './workload.ts'

export interface SharedOptions {
  readonly rows: readonly (readonly [name: string, row: Row])[]
  readonly build: string | undefined
  readonly partitions: number | undefined
  readonly seconds: number
  readonly warmupSeconds: number
  readonly portBase: number
  readonly json: string | undefined
}

/** The workloads (`rows`) and default values that differ between `bench network` and `bench like-for-like`. */
export interface OwnSettings {
  readonly rows: Readonly<Record<string, Row>>
  readonly seconds: number
  readonly portBase: number
}

/**
 * The number of ports reserved for each system under test, which suffices for three servers and the proxies between all
 * processes.
 */
export const PORTS_PER_SUBJECT = 20
const WARMUP_SECONDS = 20

export function sharedUsage({ rows, seconds, portBase }: OwnSettings): string {
  return `  --row LIST       names of rows, with commas between them; may be repeated (all)
  --build DIR      also measure another checkout, built
  --partitions N   also measure this build with N partitions, besides the number that its init writes
  --seconds N      of each row and subject (${seconds})
  --warmup N       most seconds that a subject gets to reach a steady rate in a row (${WARMUP_SECONDS})
  --json FILE      also write the figures to a file
  --port-base N    first of the ${6 * PORTS_PER_SUBJECT} loopback ports used (${portBase})

Rows:
${Object.entries(rows)
  .map(([name, { title }]) => `  ${name.padEnd(17)}${title}\n`)
  .join('')}`
}

/**
 * Parses the options that both benchmarks share.
 * @throws UsageError if an argument is invalid
 */
export function parseShared(given: CommandLine, { rows, seconds, portBase }: OwnSettings): SharedOptions {
  const names = given.someOf('row', Object.keys(rows))
  return {
    rows: Object.entries(rows).filter(([name]) => names?.includes(name) ?? true),
    build: given.path('build'),
    partitions: given.has('partitions') ? given.whole('partitions', 0, 1, 16_384) : undefined,
    seconds: given.number('seconds', seconds, 0.01, 60),
    warmupSeconds: given.number('warmup', WARMUP_SECONDS, 0, 600),
    portBase: given.whole('port-base', portBase, 1024, 65_000),
    json: given.text('json'),
  }
}
