/** The options that `bench network` and `bench fleet` share. */

import { resolve } from 'node:path'
import { givenOptions, numberOf, UsageError, wholeNumberOf } from '../command.ts'
import type { Row } from './workload.ts'

export interface SharedOptions {
  readonly rows: readonly (readonly [name: string, row: Row])[]
  readonly build: string | undefined
  readonly seconds: number
  readonly warmupSeconds: number
  readonly portBase: number
  readonly json: string | undefined
}

/** What differs between the commands. */
export interface CommandLine {
  readonly rows: Readonly<Record<string, Row>>
  /** The name of the one option that only this command has. */
  readonly ownOption: string
  readonly seconds: number
  readonly portBase: number
}

/** For three servers and the proxies between all processes. */
export const PORTS_PER_SUBJECT = 20
const WARMUP_SECONDS = 12

export function sharedUsage({ rows, seconds, portBase }: CommandLine): string {
  return `  --row LIST       names of rows, with commas between them; may be repeated (all)
  --build DIR      also measure another checkout, built
  --seconds N      of each row and subject, after a third of that as a warm-up (${seconds})
  --warmup N       seconds of small calls for each build, before the first row (${WARMUP_SECONDS})
  --json FILE      also write the figures to a file
  --port-base N    first of the ${3 * PORTS_PER_SUBJECT} loopback ports used (${portBase})

Rows:
${Object.entries(rows)
  .map(([name, { title }]) => `  ${name.padEnd(17)}${title}\n`)
  .join('')}`
}

/** @returns the shared options, and the text given for the command's own. @throws UsageError */
export function parseShared(
  args: readonly string[],
  { rows, ownOption, seconds, portBase }: CommandLine,
): [shared: SharedOptions, own: string | undefined] | 'help' {
  const text = { type: 'string' } as const
  const options = {
    row: { type: 'string', multiple: true },
    build: text,
    seconds: text,
    warmup: text,
    json: text,
    'port-base': text,
    help: { type: 'boolean' },
  } as const
  const given = givenOptions(args, { ...options, [ownOption]: text })
  if (given.help === true) return 'help'
  const names = given.row?.flatMap((list) => list.split(','))
  const unknown = names?.find((name) => !Object.hasOwn(rows, name))
  if (unknown !== undefined)
    throw new UsageError(`--row ${unknown}: choose of ${Object.keys(rows).join(', ')}`)
  const shared = {
    rows: Object.entries(rows).filter(([name]) => names?.includes(name) ?? true),
    build: given.build === undefined ? undefined : resolve(given.build),
    seconds: numberOf(given.seconds ?? `${seconds}`, '--seconds', 0.01, 60),
    warmupSeconds: numberOf(given.warmup ?? `${WARMUP_SECONDS}`, '--warmup', 0, 600),
    portBase: wholeNumberOf(given['port-base'] ?? `${portBase}`, '--port-base', 1024, 65_000),
    json: given.json,
  }
  return [shared, (given as Record<string, string | undefined>)[ownOption]]
}
