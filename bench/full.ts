/**
 * `npm run bench -- full` writes far more data than a cluster can hold. It then measures the share of the memory limit
 * that holds values, how evenly the entries are spread over the primaries, the resident memory, and whether a region
 * within its budget has lost entries. With `--pages` it reads pages through the cache, and compares the hit ratio with
 * an ideal single LRU cache.
 */

import { parseBytes } from '../src/kernel/units.ts'
import { type CommandLine, UsageError } from '../test/harness/command-line.ts'
import { runCommand } from './command.ts'
import { compare } from './full/compare.ts'
import { type FullOptions, measure } from './full/measure.ts'
import { missingRingcache } from './peers/servers/ringcache.ts'

const USAGE = `npm run bench -- full [options]

  --nodes N          nodes, with three copies of each entry (3)
  --limit SIZE,...   memory.limit, of all nodes or of each (1gb)
  --value-bytes N    size of the values (16000)
  --pages            in place of that: pages of 2 to 60 kB, three times the memory, read by Zipf and stored on a miss
  --fills N          how often the memory of the cluster is written over (2)
  --build DIR        instead, compare the speed of a full cache with that of this built checkout
  --port-base N      first of the loopback ports used (8500)

Exits with 1 if a write is refused, a session is lost, or the fullest primary has over 1.25 times the entries of the emptiest.`

export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse,
    run: (options) => (options.build === undefined ? measure(options) : compare(options, options.build)),
  })
}

function parse(given: CommandLine): FullOptions {
  const problem = missingRingcache()
  if (problem !== undefined) throw new UsageError(problem)
  const nodes = given.whole('nodes', 3, 3, 9)
  const limits = (given.list('limit') ?? ['1gb']).map(limitBytesOf)
  if (limits.length !== 1 && limits.length !== nodes)
    throw new UsageError(`--limit: give one size, or ${nodes}`)
  if (given.has('build') && given.has('pages')) throw new UsageError('pass either --build or --pages')
  return {
    limitsBytes: Array.from({ length: nodes }, (_, at) => limits[at % limits.length] as number),
    valueBytes: given.has('pages') ? 'pages' : given.whole('value-bytes', 16_000, 1, 2 ** 23),
    build: given.path('build'),
    fills: given.whole('fills', 2, 1, 1000),
    firstPort: given.whole('port-base', 8500, 1024, 65_000),
  }
}

function limitBytesOf(size: string): number {
  try {
    return parseBytes(size as '1gb', '--limit')
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
}
