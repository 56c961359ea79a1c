/**
 * `npm run bench -- full`: writes far more than a cluster holds, and measures what is left: the share of the memory
 * limit that holds values, how even the primaries are, resident memory, and whether a region within its budget lost
 * anything. With `--pages` it reads pages through the cache, and compares the hit ratio with that of one ideal LRU.
 */

import { parseArgs } from 'node:util'
import { parseBytes } from '../src/kernel/units.ts'
import { runCommand, UsageError, wholeNumberOf } from './command.ts'
import { type FullOptions, measure } from './full/measure.ts'
import { missingRingcache } from './peers/servers/ringcache.ts'

const USAGE = `npm run bench -- full [options]

  --nodes N          nodes, with three copies of each entry (3)
  --limit SIZE,...   memory.limit, of all nodes or of each (1gb)
  --value-bytes N    size of the values (16000)
  --pages            in place of that: pages of 2 to 60 kB, three times the memory, read by Zipf and stored on a miss
  --fills N          how often the memory of the cluster is written over (2)
  --port-base N      first of the loopback ports used (8500)

Exits with 1 if a write is refused, a session is lost, or the fullest primary has over 1.25 times the entries of the emptiest.`

export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: measure })
}

function parse(args: readonly string[]): FullOptions | 'help' {
  const text = { type: 'string' } as const
  const flag = { type: 'boolean' } as const
  const options = { nodes: text, limit: text, 'value-bytes': text, fills: text, 'port-base': text }
  const { values } = usable(() =>
    parseArgs({ args: [...args], options: { ...options, pages: flag, help: flag } }),
  )
  if (values.help === true) return 'help'
  const problem = missingRingcache()
  if (problem !== undefined) throw new UsageError(problem)
  const nodes = wholeNumberOf(values.nodes ?? '3', '--nodes', 3, 9)
  const limits = (values.limit ?? '1gb')
    .split(',')
    .map((size) => usable(() => parseBytes(size as '1gb', '--limit')))
  if (limits.length !== 1 && limits.length !== nodes)
    throw new UsageError(`--limit: give one size, or ${nodes}`)
  return {
    limitsBytes: Array.from({ length: nodes }, (_, at) => limits[at % limits.length] as number),
    valueBytes:
      values.pages === true
        ? 'pages'
        : wholeNumberOf(values['value-bytes'] ?? '16000', '--value-bytes', 1, 2 ** 23),
    fills: wholeNumberOf(values.fills ?? '2', '--fills', 1, 1000),
    firstPort: wholeNumberOf(values['port-base'] ?? '8500', '--port-base', 1024, 65_000),
  }
}

function usable<T>(parsed: () => T): T {
  try {
    return parsed()
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
}
