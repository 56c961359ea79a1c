/**
 * `npm run bench -- warming` measures how fast a large set of keys is warmed, and the benefit of predictive warming.
 */

import type { CommandLine } from '../test/harness/command-line.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import { measureBulk } from './warming/bulk.ts'
import { measurePrediction } from './warming/prediction.ts'

const USAGE = `npm run bench -- warming [--only bulk|prediction] [--keys N] [--rounds N]
  --only NAME  bulk: warm beside mset, on three nodes; prediction: four weeks on virtual time (default: both)
  --keys N     keys of a bulk run (default 1000000)
  --rounds N   bulk runs of each kind (default 3)`

interface Options {
  only: string | undefined
  keys: number
  rounds: number
}

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: report })
}

function parse(given: CommandLine): Options {
  return {
    only: given.oneOf('only', ['bulk', 'prediction']),
    keys: given.whole('keys', 1_000_000, 1000, 2_000_000),
    rounds: given.whole('rounds', 3, 1, 100),
  }
}

async function report({ only, keys, rounds }: Options): Promise<number> {
  if (only !== 'prediction') console.log(`${table(await measureBulk(keys, rounds)).join('\n')}\n`)
  if (only !== 'bulk') console.log(table(await measurePrediction()).join('\n'))
  return 0
}
