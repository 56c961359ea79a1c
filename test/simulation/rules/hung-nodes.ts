/**
 * Scripted scenarios that show how clients and the coordinator handle a node that hangs but has not been declared dead
 * yet.
 */

import { clusterSchedule } from './cluster-schedule.ts'
import type { Schedule } from './schedule.ts'

const HUNG = 2
/** Options that make gossip slow to suspect a hung node, as it would be in a large cluster. */
const UNSUSPECTED = { node: { membership: { probeIntervalMs: 10_000, probeTimeoutMs: 5000 } } }

export const HUNG_NODE_SCHEDULES: readonly Schedule[] = [
  clusterSchedule('no call fails because its primary hangs', ['unanswered-calls-move'], {}, (cluster) =>
    cluster.serves(() => cluster.node(HUNG).host.pause()),
  ),
  clusterSchedule(
    'a hung node is not chosen to receive a copy of a partition',
    ['silent-gets-no-learners'],
    UNSUSPECTED,
    async (cluster) => {
      cluster.node(HUNG).host.pause()
      await cluster.time.advance(4000)
      const waits = cluster.record.partitions.some(({ learners }) =>
        learners.some(({ node }) => node === HUNG),
      )
      return waits ? 'a partition is copied to a node that hangs' : undefined
    },
  ),
  clusterSchedule(
    'a node that hangs repeatedly becomes primary again only after it has stayed responsive',
    ['steady-before-primary'],
    UNSUSPECTED,
    async (cluster) => {
      const { host } = cluster.node(HUNG)
      const leads = (): boolean => cluster.record.partitions.some(({ primary }) => primary === HUNG)
      for (let hangs = 0; hangs < 2; hangs++) {
        host.pause()
        await cluster.time.advance(2000)
        host.resume()
        await cluster.time.advance(4000)
        if (leads()) return 'the node is primary again when it hangs next'
      }
      await cluster.waitFor(leads, 8000)
      return undefined
    },
  ),
]
