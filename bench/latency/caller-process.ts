/** The process whose calls are measured. It starts one about every millisecond, whether or not the last has ended. */

import { connectOf } from '../../test/harness/dist.ts'
import { serveMethods } from '../../test/harness/remote-process.ts'
import { quantile } from '../../test/harness/statistics.ts'
import { type Client, redisClient } from '../deployment/clients.ts'
import { addressesOf, type Setup } from './deployment.ts'
import { randomValue } from './work.ts'

export interface Latencies {
  readonly getP50: number
  readonly getP99: number
  readonly getMax: number
  readonly setP99: number
}

export interface Methods {
  start: { params: Setup; result: undefined }
  /** Returns the latencies of the calls that have ended since the last `take`, in milliseconds. */
  take: { params: undefined; result: Latencies }
}

const CALLS_PER_WRITE = 6
const reads: number[] = []
const writes: number[] = []

serveMethods<Methods>({
  async start(setup) {
    const nodes = addressesOf(setup)
    const client: Pick<Client, 'get' | 'set'> =
      setup.subject === 'redis'
        ? redisClient(nodes[0] ?? '', { ca: undefined, hasReplicas: setup.copies > 1, isPipelined: false })
        : await (await connectOf(setup.subject))({ nodes, timeout: 30_000 })
    let calls = 0
    setInterval(async () => {
      const key = `key:${Math.floor(Math.random() * setup.entries)}`
      const latencies = ++calls % CALLS_PER_WRITE === 0 ? writes : reads
      const startMs = performance.now()
      await (latencies === writes ? client.set(key, randomValue()) : client.get(key))
      latencies.push(performance.now() - startMs)
    }, 1)
  },
  async take() {
    const taken = reads.splice(0)
    return {
      getP50: quantile(taken, 0.5),
      getP99: quantile(taken, 0.99),
      getMax: quantile(taken, 1),
      setP99: quantile(writes.splice(0), 0.99),
    }
  },
})
