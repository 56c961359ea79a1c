/** `npm run bench -- misses` counts the misses that an event adds to a full region. It runs on virtual time. */

import { addedMissShare, type Draw, EVENTS } from '../test/harness/needless-misses.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'

const POLICIES: readonly Draw['policy'][] = ['lru', 'fifo', 's3-fifo', 'w-tinylfu']
const DEFAULT_EVENTS = ['a rolling restart', 'a crash', 'a warm start', 'an invalidation by tag']
const USAGE = `npm run bench -- misses [options]

  --all      runs every event, not only ${DEFAULT_EVENTS.join(', ')}
  --seed N   of the cluster and the requests (1)
`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, {
    usage: USAGE,
    parse: (given) => ({
      events: given.has('all') ? Object.keys(EVENTS) : DEFAULT_EVENTS,
      seed: given.whole('seed', 1, 0, 2 ** 31),
    }),
    async run({ events, seed }) {
      const rows = [['added misses, % of entries', ...POLICIES]]
      for (const [at, event] of events.entries()) {
        console.log(`${at + 1} of ${events.length}: ${event}`)
        const row = [event]
        // The catalog that a clear removes is in another region, so it competes only for memory.
        const limit = event === 'a clear' ? 'memory' : 'entries'
        for (const policy of POLICIES)
          row.push(
            (
              100 * (await addedMissShare({ seed, event, policy, limit, skew: 0.9, onceShare: 0.05 }))
            ).toFixed(1),
          )
        rows.push(row)
      }
      console.log(table(rows).join('\n'))
      return 0
    },
  })
}
