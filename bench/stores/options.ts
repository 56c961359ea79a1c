/** The command line of `npm run bench -- stores`. */

import type { CommandLine } from '../../test/harness/command-line.ts'

const PARTS = ['rates', 'misses', 'through', 'behind', 'cassandra'] as const
export type Part = (typeof PARTS)[number]

export interface StoresBenchOptions {
  readonly parts: readonly Part[]
  readonly writes: number
  readonly keys: number
  readonly concurrency: number
  readonly isQuick: boolean
  readonly firstPort: number
}

export const USAGE: string = `npm run bench -- stores [options]

  --part LIST        of ${PARTS.join(', ')} (all)
  --writes N         of write-behind under faults; Cassandra gets a tenth (500000)
  --keys N           that they are spread over (100000)
  --concurrency N    calls under way while rates are measured (256)
  --port-base N      first of the loopback ports used (7540)
  --quick            small sizes and short faults, to see that everything works; rates are not judged
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): StoresBenchOptions {
  const isQuick = given.has('quick')
  return {
    parts: given.someOf('part', PARTS) ?? PARTS,
    writes: given.whole('writes', isQuick ? 20_000 : 500_000, 10_000, 5_000_000),
    keys: given.whole('keys', isQuick ? 4000 : 100_000, 100, 1_000_000),
    concurrency: given.whole('concurrency', 256, 1, 10_000),
    isQuick,
    firstPort: given.whole('port-base', 7540, 1024, 65_000),
  }
}
