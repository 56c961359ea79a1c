/** The command line of `npm run bench -- stores`. */

import { givenOptions, UsageError, wholeNumberOf } from '../command.ts'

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

/** @throws UsageError */
export function parseOptions(args: readonly string[]): StoresBenchOptions | 'help' {
  const values = parse(args)
  if (values.help === true) return 'help'
  const isQuick = values.quick === true
  const whole = (
    name: Exclude<keyof typeof values, 'help' | 'quick'>,
    usual: number,
    min: number,
    max: number,
  ): number => wholeNumberOf(values[name] ?? String(usual), `--${name}`, min, max)
  return {
    parts: values.part?.split(',').map(partOf) ?? PARTS,
    writes: whole('writes', isQuick ? 20_000 : 500_000, 10_000, 5_000_000),
    keys: whole('keys', isQuick ? 4000 : 100_000, 100, 1_000_000),
    concurrency: whole('concurrency', 256, 1, 10_000),
    isQuick,
    firstPort: whole('port-base', 7540, 1024, 65_000),
  }
}

function parse(args: readonly string[]) {
  const text = { type: 'string' } as const
  const flag = { type: 'boolean' } as const
  const options = {
    part: text,
    writes: text,
    keys: text,
    concurrency: text,
    'port-base': text,
    quick: flag,
    help: flag,
  }
  return givenOptions(args, options)
}

function partOf(name: string): Part {
  const part = PARTS.find((one) => one === name)
  if (part === undefined) throw new UsageError(`--part ${name}: give some of ${PARTS.join(', ')}`)
  return part
}
