import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import {
  changedPartitions,
  disproves,
  readPartitionChanges,
  writePartitionChanges,
} from '../../../src/topology/partition-changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { RebalanceCluster } from '../../support/clusters/rebalance-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

/** Returns the successive topologies of a cluster in which one node joins, and another node fails and returns. */
function history(): readonly Topology[] {
  const cluster = new RebalanceCluster({ nodes: 3, partitions: 32 }, { replaceAfterMs: 2_000 })
  const records: Topology[] = [cluster.topology]
  const steps = (count: number): void => {
    for (let i = 0; i < count; i++) {
      cluster.step()
      if (cluster.topology !== records.at(-1)) records.push(cluster.topology)
    }
  }
  steps(5)
  cluster.join('n3')
  steps(30)
  cluster.fail('n1')
  steps(10)
  cluster.back('n1')
  steps(40)
  return records
}

/** Returns the topology as a client receives it in a WELCOME frame. */
const clientViewOf = (topology: Topology): Topology => decodeTopology(encodeTopology(topology, 'client'))

/** Models one node's stream to the client. `sent` is the last topology that was sent on the stream. */
class Stream {
  sent: Topology

  constructor(sent: Topology) {
    this.sent = sent
  }

  /** @returns the client's topology after the node has pushed `next` */
  push(next: Topology, client: Topology): Topology {
    const before = this.sent
    const changed = changedPartitions(before, next, 'client')
    if (changed?.length === 0) return client
    this.sent = next
    if (changed === undefined) return next.epoch > client.epoch ? clientViewOf(next) : client
    const w = new ByteWriter(64)
    writePartitionChanges(w, before, next, changed, 'client')
    return readPartitionChanges(new ByteReader(w.toBytes()), client, 'client')
  }
}

it('a client has the newest partition table even if several nodes push topology changes at different speeds', async () => {
  const records = history()
  expect(records.length).toBeGreaterThan(15)
  const seen = records.map(clientViewOf)
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.nat(2), fc.integer({ min: 1, max: 12 })), { minLength: 1, maxLength: 60 }),
      (pushes) => {
        const first = records[0] as Topology
        const streams = [new Stream(first), new Stream(first), new Stream(first)]
        const known = [0, 0, 0]
        let client = clientViewOf(first)
        for (const [at, ahead] of pushes) {
          const next = Math.min(records.length - 1, (known[at] as number) + ahead)
          known[at] = next
          client = (streams[at] as Stream).push(records[next] as Topology, client)
          const expected = seen.find(({ epoch }) => epoch === client.epoch) as Topology
          expect(client.partitions).toEqual(expected.partitions)
          expect(client.nodes).toEqual(expected.nodes)
          // The client's epoch may be behind the newest epoch that a node has pushed, but the client's partition table
          // must match that newest epoch.
          const newest = seen[Math.max(...known)] as Topology
          expect(client.partitions).toEqual(newest.partitions)
        }
      },
    ),
    { numRuns: sized(20, 100) },
  )
})

it('a client detects that its topology has a forged epoch when a genuine update arrives', () => {
  const records = history()
  let refused = 0
  records.slice(1).forEach((next, at) => {
    const before = records[at] as Topology
    expect(disproves(before, next)).toBe(false)
    if (!changedPartitions(before, next, 'client')?.length) return
    const far = { ...clientViewOf(before), epoch: 1e6 as Topology['epoch'] }
    expect(disproves(next, far)).toBe(true)
    expect(() => new Stream(before).push(next, far)).toThrow('a later epoch of a partition')
    refused++
  })
  expect(refused).toBeGreaterThan(0)
})

it('a client refuses an incremental update of the partition table if it has missed earlier updates', () => {
  const [first, ...others] = history()
  const client = clientViewOf(first as Topology)
  const moved = others.findIndex((record, at) => {
    const before = others[at - 1]
    return before !== undefined && (changedPartitions(before, record, 'client')?.length ?? 0) > 0
  })
  const [before, after] = [others[moved - 1] as Topology, others[moved] as Topology]
  const w = new ByteWriter(64)
  writePartitionChanges(w, before, after, changedPartitions(before, after, 'client') ?? [], 'client')
  expect(() => readPartitionChanges(new ByteReader(w.toBytes()), client, 'client')).toThrow(
    `epoch ${client.epoch}`,
  )
})
