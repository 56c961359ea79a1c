/**
 * Scripted scenarios in which a faulty node sends false topologies, epochs or ballots. The other nodes must keep
 * working, and must still believe a node whose topology really is newer.
 */

import type { Epoch } from '../../../src/kernel/ids.ts'
import { every } from '../../../src/kernel/scheduler.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import { type Ballot, type ControlMessage, encodeControl } from '../../../src/wire/peers/control-frames.ts'
import { encodeAsk } from '../../../src/wire/peers/replica-frames.ts'
import { clusterSchedule, type RuleCluster } from './cluster-schedule.ts'
import type { Schedule } from './schedule.ts'

const FAULTY = 2
const FAR = 1_000_000

function send(cluster: RuleCluster, message: ControlMessage): void {
  cluster.sendAs(cluster.node(FAULTY), 'control', encodeControl(message))
}

function bid(cluster: RuleCluster, round: number): { slot: number; ballot: Ballot } {
  const { nodeId, core } = cluster.node(FAULTY)
  return { slot: cluster.record.epoch + 1, ballot: { round, proposer: `${nodeId}/${core?.incarnation}` } }
}

function sendFarRecord(cluster: RuleCluster): void {
  send(cluster, {
    kind: 'record',
    topology: encodeTopology({ ...cluster.record, epoch: FAR as Epoch }, 'node'),
  })
}

/**
 * Makes the faulty node claim higher partition epochs, either for the partitions that it leads or for all other
 * partitions.
 */
function ask(cluster: RuleCluster, whose: 'own' | 'others', ahead: number): void {
  const asks = cluster.record.partitions.flatMap(({ primary, partitionEpoch }, partition) =>
    (primary === FAULTY) === (whose === 'own')
      ? [{ partition, partitionEpoch: partitionEpoch + ahead, session: 0 }]
      : [],
  )
  cluster.sendAs(cluster.node(FAULTY), 'operations', encodeAsk(asks))
}

/**
 * @returns a description of the failure if the cluster has stopped working, believes the faulty node, or has not
 * reported that node to operators
 */
async function checkClusterStillWorks(cluster: RuleCluster, limitMs?: number): Promise<string | undefined> {
  await cluster.time.advance(1000)
  if (cluster.record.epoch >= FAR) return 'a topology that nobody decided on is in force'
  const [event] = cluster.node(0).core?.observer.events.list({ kinds: ['node.disbelieved'] }) ?? []
  const untold = event?.message.startsWith('node-3 sent ') === true ? undefined : 'operators are not told'
  return (await cluster.commits(limitMs)) ?? (await cluster.serves()) ?? untold
}

/**
 * Keeps the third node down during many topology changes. Then kills the other nodes, which store only the latest
 * topology. Returns the epoch of that topology.
 */
async function leaveBehind(cluster: RuleCluster): Promise<number> {
  cluster.killNode(cluster.node(2))
  for (let i = 0; i < 20; i++) await cluster.commits(100)
  const { epoch } = cluster.record
  for (const at of [0, 1]) cluster.killNode(cluster.node(at))
  return epoch
}

async function checkNodeRejoins(
  cluster: RuleCluster,
  started: readonly number[],
  limitMs: number,
): Promise<string | undefined> {
  const epoch = await leaveBehind(cluster)
  for (const at of started) cluster.startNode(cluster.node(at))
  await cluster.time.advance(limitMs)
  return (cluster.node(2).core?.control.epoch ?? 0) > epoch ? undefined : 'the node is locked out'
}

export const FALSE_CLAIM_SCHEDULES: readonly Schedule[] = [
  clusterSchedule(
    'nodes reject a topology with a far higher epoch that only one node reports',
    ['far-record-confirmed'],
    {},
    async (cluster) => {
      sendFarRecord(cluster)
      await cluster.time.advance(500)
      // Send the false topology again while no other voter answers. It must not be believed then either.
      cluster.node(1).host.pause()
      sendFarRecord(cluster)
      cluster.node(FAULTY).host.pause()
      await cluster.time.advance(2500)
      for (const { host } of cluster.nodes) host.resume()
      return checkClusterStillWorks(cluster)
    },
  ),
  clusterSchedule(
    'a client that received a false, far higher epoch still learns of later topology changes',
    ['client-drops-disproved-record'],
    {},
    (cluster) => {
      cluster.node(FAULTY).core?.dataPlane?.adopt({ ...cluster.record, epoch: FAR as Epoch }, FAULTY)
      return cluster.serves(() => cluster.killNode(cluster.node(FAULTY)))
    },
  ),
  clusterSchedule(
    'a restarted node at once accepts a much newer topology that two nodes report',
    [],
    {},
    (cluster) => checkNodeRejoins(cluster, [0, 1, 2], 600),
  ),
  clusterSchedule(
    'a restarted node accepts a much newer topology from the only other running node',
    ['unrefuted-record-believed'],
    {},
    (cluster) => checkNodeRejoins(cluster, [0, 2], 3000),
  ),
  clusterSchedule(
    'the highest possible ballot does not block topology changes',
    ['ballot-can-be-outbid'],
    {},
    async (cluster) => {
      send(cluster, { kind: 'prepare', ...bid(cluster, Number.MAX_SAFE_INTEGER) })
      return checkClusterStillWorks(cluster)
    },
  ),
  clusterSchedule(
    'a node that keeps sending higher ballots does not block topology changes',
    ['ballots-leave-pauses'],
    {},
    async (cluster) => {
      const { host } = cluster.node(FAULTY)
      every(host, 2, () => send(cluster, { kind: 'prepare', ...bid(cluster, Math.floor(host.wallMs())) }))
      return cluster.commits()
    },
  ),
  clusterSchedule(
    'a malformed Paxos value does not block topology changes',
    ['value-yields-record'],
    {},
    async (cluster) => {
      send(cluster, { kind: 'accept', ...bid(cluster, 7), value: Uint8Array.of(1, 0, 0) })
      return checkClusterStillWorks(cluster)
    },
  ),
  clusterSchedule(
    'a node cannot take over a partition by claiming a higher partition epoch',
    ['asked-epoch-confirmed'],
    {},
    async (cluster) => {
      ask(cluster, 'others', 1)
      ask(cluster, 'own', FAR)
      return checkClusterStillWorks(cluster)
    },
  ),
  clusterSchedule(
    'a primary that falsely claimed the next partition epoch is replaced after it dies',
    ['record-overrules-claim'],
    {},
    async (cluster) => {
      ask(cluster, 'own', 1)
      await cluster.time.advance(10)
      cluster.killNode(cluster.node(FAULTY))
      return cluster.serves()
    },
  ),
  clusterSchedule(
    'a dead node is replaced while a faulty node keeps sending false topologies, epochs and ballots',
    [],
    { nodes: 5 },
    async (cluster) => {
      const { host } = cluster.node(FAULTY)
      every(host, 10, () => {
        sendFarRecord(cluster)
        ask(cluster, 'others', FAR)
        for (const round of [Math.floor(host.wallMs()), Number.MAX_SAFE_INTEGER]) {
          send(cluster, { kind: 'prepare', ...bid(cluster, round) })
          send(cluster, { kind: 'accept', ...bid(cluster, round), value: Uint8Array.of(1) })
        }
      })
      await cluster.time.advance(300)
      return (
        (await cluster.serves(() => cluster.killNode(cluster.node(1)))) ??
        checkClusterStillWorks(cluster, 2000)
      )
    },
  ),
]
