/** The command line of `npm run bench -- get-or-set`. */

import { givenOptions, numberOf, UsageError, wholeNumberOf } from '../command.ts'
import { SUBJECT_NAMES, type SubjectName } from './messages.ts'

export interface GetOrSetBenchOptions {
  readonly subjects: readonly SubjectName[]
  readonly processes: number
  readonly keys: number
  /** How long each load takes. */
  readonly loadMs: number
  /** Missing keys, and how many callers in each process ask for one. */
  readonly misses: number
  readonly callers: number
  /** Closed loop in each process. */
  readonly concurrency: number
  readonly seconds: number
  /** Requests of all processes while the servers hang, and the share of them for new keys. */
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

const TEXT_OPTIONS = [
  ...['subject', 'processes', 'keys', 'load-ms', 'misses', 'callers', 'concurrency', 'seconds'],
  ...['rate', 'new-share', 'hang', 'port-base', 'json'],
] as const

/** @throws UsageError */
export function parseOptions(args: readonly string[]): GetOrSetBenchOptions | 'help' {
  const texts = Object.fromEntries(TEXT_OPTIONS.map((name) => [name, { type: 'string' } as const]))
  const flags = { quick: { type: 'boolean' }, help: { type: 'boolean' } } as const
  const values: Readonly<Record<string, string | boolean | undefined>> = givenOptions(args, {
    ...texts,
    ...flags,
  })
  if (values['help'] === true) return 'help'
  const given = (name: string): string | undefined => {
    const value = values[name]
    return typeof value === 'string' ? value : undefined
  }
  const isQuick = values['quick'] === true
  const whole = (name: string, otherwise: number, min: number, max: number): number =>
    wholeNumberOf(given(name) ?? String(otherwise), `--${name}`, min, max)
  return {
    subjects: subjectsOf(given('subject')),
    processes: whole('processes', 4, 1, 64),
    keys: whole('keys', isQuick ? 1000 : 10_000, 1, 1_000_000),
    loadMs: whole('load-ms', 100, 0, 60_000),
    misses: whole('misses', isQuick ? 20 : 200, 1, 10_000),
    callers: whole('callers', 25, 1, 10_000),
    concurrency: whole('concurrency', 64, 1, 10_000),
    seconds: whole('seconds', isQuick ? 1 : 5, 1, 600),
    perSecond: whole('rate', 1000, 1, 1_000_000),
    newShare: numberOf(given('new-share') ?? '0.1', '--new-share', 0.001, 1),
    hangSeconds: whole('hang', isQuick ? 2 : 5, 1, 600),
    firstPort: whole('port-base', 7500, 1024, 65_000),
    json: given('json'),
  }
}

function subjectsOf(list: string | undefined): readonly SubjectName[] {
  if (list === undefined) return SUBJECT_NAMES
  return list.split(',').map((name) => {
    const subject = SUBJECT_NAMES.find((one) => one === name)
    if (subject === undefined)
      throw new UsageError(`--subject ${name}: give some of ${SUBJECT_NAMES.join(', ')}`)
    return subject
  })
}
