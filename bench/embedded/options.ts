/** The command line of `npm run bench -- embedded`. */

import type { CommandLine } from '../../test/harness/command-line.ts'

export interface EmbeddedBenchOptions {
  /** How long each kind of value is measured on each cache. */
  readonly seconds: number
  /** The number of keys for each kind of value. */
  readonly keys: number
  /** The folder of another checkout whose build is measured, too. */
  readonly build: string | undefined
  readonly json: string | undefined
}

export const USAGE: string = `npm run bench -- embedded [options]

  --seconds N   for each kind of value and each cache (2)
  --keys N      of each kind of value (1000)
  --build DIR   measure another build of ringcache, in that checkout, too
  --json FILE   also write the results there
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): EmbeddedBenchOptions {
  return {
    seconds: given.number('seconds', 2, 0.25, 60),
    keys: given.whole('keys', 1000, 1, 1_000_000),
    build: given.path('build'),
    json: given.text('json'),
  }
}
