/** The command line of `npm run bench -- get-or-set`. */

import type { CommandLine } from '../../test/harness/command-line.ts'
import { SUBJECT_NAMES, type SubjectName } from './messages.ts'

export interface GetOrSetBenchOptions {
  readonly subjects: readonly SubjectName[]
  readonly processes: number
  readonly keys: number
  /** How long each load takes. */
  readonly loadMs: number
  /** The number of uncached keys to request. `callers` is the number of concurrent calls per key in each process. */
  readonly misses: number
  readonly callers: number
  /** The number of calls that each process keeps in flight while hits are measured. */
  readonly concurrency: number
  readonly seconds: number
  /**
   * The total request rate of all processes while the servers hang. `newShare` is the fraction of these requests that
   * ask for new keys.
   */
  readonly perSecond: number
  readonly newShare: number
  readonly hangSeconds: number
  readonly firstPort: number
  readonly json: string | undefined
}

export const USAGE: string = `npm run bench -- get-or-set [options]

  --subject LIST     of ${SUBJECT_NAMES.join(', ')} (all)
  --processes N      of the application (4)
  --keys N           known keys (10000)
  --load-ms N        how long each load takes (100)
  --misses N         missing keys that all processes ask for (200)
  --callers N        of each process, for each of them (25)
  --concurrency N    calls under way in each process while hits are counted (64)
  --seconds N        for which hits are counted (5)
  --rate N           requests per second while the servers hang (1000)
  --new-share N      share of them for keys that are not cached (0.1)
  --hang N           seconds for which the servers hang (5)
  --port-base N      first of the loopback ports used (7500)
  --quick            a few seconds, to see that everything works
  --json FILE        also write the results there
`

/** @throws UsageError if an argument is invalid */
export function parseOptions(given: CommandLine): GetOrSetBenchOptions {
  const isQuick = given.has('quick')
  return {
    subjects: given.someOf('subject', SUBJECT_NAMES) ?? SUBJECT_NAMES,
    processes: given.whole('processes', 4, 1, 64),
    keys: given.whole('keys', isQuick ? 1000 : 10_000, 1, 1_000_000),
    loadMs: given.whole('load-ms', 100, 0, 60_000),
    misses: given.whole('misses', isQuick ? 20 : 200, 1, 10_000),
    callers: given.whole('callers', 25, 1, 10_000),
    concurrency: given.whole('concurrency', 64, 1, 10_000),
    seconds: given.whole('seconds', isQuick ? 1 : 5, 1, 600),
    perSecond: given.whole('rate', 1000, 1, 1_000_000),
    newShare: given.number('new-share', 0.1, 0.001, 1),
    hangSeconds: given.whole('hang', isQuick ? 2 : 5, 1, 600),
    firstPort: given.whole('port-base', 7500, 1024, 65_000),
    json: given.text('json'),
  }
}
