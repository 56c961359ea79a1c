/**
 * `npm run bench -- locks` compares the cost of an uncontended lock with the cost of a write. One client makes one call
 * at a time to a three-node cluster. Rounds of locks and writes alternate, so that other load on the machine affects
 * both equally.
 */

import { parseArgs } from 'node:util'
import { connectOf } from '../test/harness/dist.ts'
import { median } from '../test/harness/statistics.ts'
import { THIS_BUILD } from './peers/build.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'

const HELP = `npm run bench -- locks [options]

  --calls N      calls of each kind in a round (2000)
  --rounds N     (5)
  --port-base N  first of the loopback ports used (8400)
`
const KEYS = 100

/** Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments or a missing build. */
export async function run(args: readonly string[]): Promise<number> {
  const text = { type: 'string' } as const
  const { values } = parseArgs({
    args: [...args],
    options: { calls: text, rounds: text, 'port-base': text, help: { type: 'boolean' } },
  })
  const numbers = [values.calls ?? 2000, values.rounds ?? 5, values['port-base'] ?? 8400].map(Number)
  const [calls, rounds, firstPort] = numbers as [number, number, number]
  const problem = missingRingcache()
  if (values.help === true || problem !== undefined || numbers.some((n) => !Number.isInteger(n) || n < 1)) {
    console.error(problem ?? HELP)
    return values.help === true ? 0 : 2
  }
  const connect = await connectOf(THIS_BUILD)
  const servers = await startRingcache(firstPort, {})
  const cache = await connect({ nodes: servers.addresses, timeout: '10s' })
  const ratios: number[] = []
  try {
    for (let round = 0; round <= rounds; round++) {
      const setUs = await perCallUs(calls, (key) => cache.set(key, 'x'))
      const lockUs = await perCallUs(calls, (key) => cache.withLock(key, () => {}))
      // The first round warms up.
      if (round === 0) continue
      ratios.push(lockUs / setUs)
      console.log(
        `set ${setUs.toFixed(0)} µs, withLock ${lockUs.toFixed(0)} µs: ${(lockUs / setUs).toFixed(2)} ×`,
      )
    }
  } finally {
    await cache.close()
    await servers.stop()
  }
  console.log(`median: withLock takes ${median(ratios).toFixed(2)} × as long as set`)
  return 0
}

async function perCallUs(calls: number, call: (key: string) => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  for (let i = 0; i < calls; i++) await call(`key-${i % KEYS}`)
  return (1000 * (performance.now() - startMs)) / calls
}
