/** The command line of `npm run chaos -- --kills N`. */

import { resolve } from 'node:path'
import type { CommandLine } from '../../harness/command-line.ts'
import type { KillOptions } from './kill-run.ts'

const root = resolve(import.meta.dirname, '../../..')

export const KILLS_USAGE: string = `npm run chaos -- --kills N [options]

Kills nodes, N in all, at random moments of their snapshots: one, all, or all and once more while they start over.

  --kills N            how many (200)
  --seed N             of the moments and nodes (1)
  --entries N          of 4 KiB that never change: they make snapshots last (3000)
  --build DIR          the checkout whose dist is run (this one)
  --out DIR            where data, logs and the report go (.ringcache/chaos/<time>)
  --port-base N        first of the loopback ports used (8100)
`

export function parseKillOptions(given: CommandLine, folder: string): KillOptions {
  return {
    kills: given.whole('kills', 200, 1, 100_000),
    seed: given.whole('seed', 1, 0, 2 ** 32 - 1),
    still: given.whole('entries', 3000, 1, 100_000),
    firstPort: given.whole('port-base', 8100, 1_024, 65_000),
    build: given.path('build') ?? root,
    folder: given.path('out') ?? folder,
  }
}
