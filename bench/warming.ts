/** `npm run bench -- warming`: how fast a large set is warmed, and what predictive warming gains. */

import { table } from '../scripts/harness/table.ts'
import { runCommand, UsageError, wholeNumberOf } from './command.ts'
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

/** @returns the exit code */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: report })
}

function parse(args: readonly string[]): Options | 'help' {
  const options: Options = { only: undefined, keys: 1_000_000, rounds: 3 }
  for (let i = 0; i < args.length; i += 2) {
    const [name, value = ''] = args.slice(i)
    if (name === '--help') return 'help'
    if (name === '--keys') options.keys = wholeNumberOf(value, name, 1000, 2_000_000)
    else if (name === '--rounds') options.rounds = wholeNumberOf(value, name, 1, 100)
    else if (name !== '--only') throw new UsageError(`there is no option ${name}`)
    else if (value === 'bulk' || value === 'prediction') options.only = value
    else throw new UsageError(`--only ${value}: give bulk or prediction`)
  }
  return options
}

async function report({ only, keys, rounds }: Options): Promise<number> {
  if (only !== 'prediction') console.log(`${table(await measureBulk(keys, rounds)).join('\n')}\n`)
  if (only !== 'bulk') console.log(table(await measurePrediction()).join('\n'))
  return 0
}
