/** The command line of `npm run bench -- tags`. */

import { givenOptions, wholeNumberOf } from '../command.ts'

export interface TagsBenchOptions {
  /** Entries under the tag. */
  readonly entries: number
  readonly valueBytes: number
  /** Entries without tags, which are read meanwhile. */
  readonly others: number
  readonly readsPerSecond: number
  readonly restSeconds: number
  readonly rounds: number
  readonly firstPort: number
  readonly json: string | undefined
}

export const USAGE: string = `npm run bench -- tags [options]

  --entries N      entries under one tag (1000000)
  --value-bytes N  bytes of each value (100)
  --others N       entries without tags (100000)
  --reads N        reads of these per second (2000)
  --rest N         seconds of reads before the invalidation (10)
  --rounds N       invalidations, each with new nodes (5)
  --port-base N    first of the three loopback ports used (7540)
  --json FILE      also write the results there
`

const TEXT_OPTIONS = [
  'entries',
  'value-bytes',
  'others',
  'reads',
  'rest',
  'rounds',
  'port-base',
  'json',
] as const

/** @throws UsageError */
export function parseOptions(args: readonly string[]): TagsBenchOptions | 'help' {
  const texts = Object.fromEntries(TEXT_OPTIONS.map((name) => [name, { type: 'string' } as const]))
  const values: Readonly<Record<string, string | boolean | undefined>> = givenOptions(args, {
    ...texts,
    help: { type: 'boolean' },
  })
  if (values['help'] === true) return 'help'
  const whole = (name: string, otherwise: number, min: number, max: number): number => {
    const value = values[name]
    return wholeNumberOf(typeof value === 'string' ? value : String(otherwise), `--${name}`, min, max)
  }
  const json = values['json']
  return {
    entries: whole('entries', 1_000_000, 1000, 10_000_000),
    valueBytes: whole('value-bytes', 100, 1, 60_000),
    others: whole('others', 100_000, 100, 10_000_000),
    readsPerSecond: whole('reads', 2000, 1, 1_000_000),
    restSeconds: whole('rest', 10, 1, 600),
    rounds: whole('rounds', 5, 1, 100),
    firstPort: whole('port-base', 7540, 1024, 65_000),
    json: typeof json === 'string' ? json : undefined,
  }
}
