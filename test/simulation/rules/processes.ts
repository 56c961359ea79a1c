/**
 * Scripted fault scenarios for restarts. A restarted node must be treated as a new process, distinct from its previous
 * incarnation.
 */

import { ReadCode } from '../../../src/wire/operations.ts'
import { ClusterBench, shown, text } from '../../support/clusters/cluster-bench.ts'
import type { Schedule } from './schedule.ts'

export const PROCESS_SCHEDULES: readonly Schedule[] = [
  {
    what: 'a restarted node does not serve the partitions of its previous process',
    rules: ['restart-is-another-node'],
    run: async (broken) => {
      const bench = await ClusterBench.start({
        // With `block`, a lost partition is never recreated empty. An acknowledged write may therefore be unavailable,
        // but must never appear absent.
        node: { replicationFactor: 1, onMajorityLoss: 'block' },
        ...(broken === undefined ? {} : { brokenRules: broken }),
      })
      try {
        const key = bench.keyOf(0)
        await bench.run((await bench.client(0)).set(key, text('v')))
        const node = bench.node(0)
        bench.cluster.killNode(node)
        bench.cluster.startNode(node)
        // Read while the topology still lists the node's previous process, because the voters have not yet agreed that
        // it has ended. A default read would also be held back by the missing lease, so read from any replica.
        const client = await bench.client(0)
        for (let i = 0; i < 50; i++) {
          const found = shown(await bench.run(client.get(key, ReadCode.replica << 2)))
          if (found === 'absent') return 'an acknowledged write is gone'
          await bench.cluster.time.advance(10)
        }
        return undefined
      } finally {
        bench.cluster.close()
      }
    },
  },
]
