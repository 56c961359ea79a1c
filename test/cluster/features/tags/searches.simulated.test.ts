/**
 * Tests that searches (requests that visit many partitions) share cached facts about the partitions, but only while
 * those facts are valid.
 */

import { afterEach, describe, expect, it, vi } from 'vitest'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import { LogShipping } from '../../../../src/replication/followers/log-shipping.ts'
import { LinearizableReads } from '../../../../src/replication/primary/linearizable-reads.ts'
import { Outcome } from '../../../../src/replication/state/clients/outcome.ts'
import type { Replica } from '../../../../src/replication/state/replicas/replica.ts'
import { ReplicaTable } from '../../../../src/replication/state/replicas/replica-table.ts'
import { createTestCluster } from '../../../../src/testing/test-cluster.ts'
import { DurabilityCode, Flag, Opcode, writeOperationStart } from '../../../../src/wire/operations.ts'
import { readCovered, writeAsked } from '../../../../src/wire/searches.ts'
import { partitionOfKey, text } from '../../../support/clusters/cluster-bench.ts'
import type { RawClient } from '../../../support/protocol/raw-client.ts'
import { fill } from '../../../support/protocol/raw-loading.ts'
import { ReplicaCluster } from '../../../support/replicas/replica-cluster.ts'

afterEach(() => vi.restoreAllMocks())

it("a tag invalidation handles a node's partitions together, without repeating work for each partition", async () => {
  const cluster = await createTestCluster({ node: { partitionCount: 1024 }, network: { slowShare: 0 } })
  try {
    const cache = await cluster.connect()
    await cluster.run(cache.set('k', 'old', { tags: 't' }))
    await cluster.run(cache.invalidateTags('first'))
    const steps = [
      vi.spyOn(LogShipping.prototype, 'availableReplicaCount'),
      vi.spyOn(LinearizableReads.prototype, 'confirms'),
      vi.spyOn(ReplicaTable.prototype, 'get'),
    ]
    const numbers = vi.spyOn(ByteWriter.prototype, 'varint')
    await cluster.run(cache.invalidateTags('t'))
    expect(steps.reduce((sum, spy) => sum + spy.mock.calls.length, 0)).toBeLessThan(100)
    expect(numbers.mock.calls.length).toBeLessThan(400)
    expect(await cluster.run(cache.get('k'))).toBeUndefined()
  } finally {
    cluster.close()
  }
})

describe('repeated key searches over the same partitions', () => {
  const PARTITIONS = 12
  /** The partitions whose primary is the first node. */
  const FIRST_NODE_PARTITIONS = [0, 3, 6, 9]
  let cluster: ReplicaCluster
  let client: RawClient
  afterEach(() => cluster.close())

  /**
   * Starts the cluster and runs a first search.
   * @returns the replica of a partition that is neither the first nor the last in `FIRST_NODE_PARTITIONS`
   */
  async function start(): Promise<Replica> {
    cluster = new ReplicaCluster({ partitions: PARTITIONS, network: { slowShare: 0 } })
    await cluster.start()
    client = await cluster.client(0)
    expect(await cluster.run(invalidate())).toEqual({ found: [], left: [] })
    return cluster.replica(0, 3) as Replica
  }

  async function invalidate(tag = 't', durability: number = DurabilityCode.quorum): Promise<unknown> {
    const { error, reader } = await client.request((w) => {
      writeOperationStart(w, Opcode.invalidateTags, Flag.tags | (durability << 2), 200)
      w.varint(0)
      writeAsked(w, FIRST_NODE_PARTITIONS, () => 1)
      for (const number of [0, 1]) w.varint(number)
      w.text(tag)
    })
    return error?.code ?? readCovered(reader, FIRST_NODE_PARTITIONS)
  }

  function keyIn(partition: number): string {
    for (let i = 0; ; i++) if (partitionOfKey(`k${i}`, PARTITIONS) === partition) return `k${i}`
  }

  function move({ partition }: Replica): void {
    const { partitionEpoch } = cluster.register.topology.partitions[partition] ?? expect.unreachable()
    cluster.commit({ kind: 'PrimaryMoved', moves: [{ partition, partitionEpoch, node: 1 }] })
  }

  it('a search finds an entry that was stored since the previous search', async () => {
    await start()
    await cluster.run(fill(client, keyIn(6), 'v', 0, ['t']))
    expect(await cluster.run(invalidate())).toEqual({ found: [6], left: [] })
  })

  it('a search skips a partition while writes to that partition are frozen', async () => {
    const replica = await start()
    replica.frozen = true
    expect(await cluster.run(invalidate())).toEqual({ found: [], left: [3] })
    replica.frozen = false
    expect(await cluster.run(invalidate())).toEqual({ found: [], left: [] })
  })

  it('a search skips a partition whose followers need to be resynchronized', async () => {
    for (const member of (await start()).members) member.state = 'needs-sync'
    expect(await cluster.run(invalidate())).toEqual({ found: [], left: [3] })
  })

  it('a search skips a partition that has moved to another node', async () => {
    const replica = await start()
    move(replica)
    await cluster.waitFor(() => replica.role !== 'primary')
    expect(await cluster.run(invalidate())).toEqual({ found: [], left: [3] })
  })

  it('a search skips a partition that moves while the search waits for acknowledgements', async () => {
    const replica = await start()
    for (const peer of ['n1', 'n2']) cluster.network.delay('n0', peer, 100)
    const answer = invalidate()
    await cluster.time.advance(5)
    move(replica)
    expect(await cluster.run(answer)).toEqual({ found: [], left: [3] })
  })

  it('a search ends with OUTCOME_UNKNOWN if the followers change epoch before acknowledging it', async () => {
    const replica = await start()
    for (const peer of ['n1', 'n2']) cluster.network.delay('n0', peer, 20)
    const answer = invalidate()
    await cluster.time.advance(5)
    vi.spyOn(
      cluster.node(0).plane?.replicator.shipping ?? expect.unreachable(),
      'heartbeat',
    ).mockReturnValue()
    for (const member of replica.members) member.state = 'probing'
    expect(await cluster.run(answer)).toBe('OUTCOME_UNKNOWN')
  })

  it('a search with durability `all` waits until an earlier write has reached every replica', async () => {
    await start()
    cluster.cut(0, 2)
    await cluster.run(client.set(keyIn(3), text('v')))
    expect(await cluster.run(invalidate('t', DurabilityCode.quorum))).toEqual({ found: [], left: [] })
    expect(await cluster.run(invalidate('t', DurabilityCode.all))).toBe('OUTCOME_UNKNOWN')
  })

  it('the node runs several queued searches per event-loop turn after a long search', async () => {
    await start()
    const { keySearches } = cluster.node(0).plane?.features ?? expect.unreachable()
    const region = cluster.register.topology.regions[0] ?? expect.unreachable()
    const sink = { waits: vi.fn(), completed: vi.fn(), failed: vi.fn() }
    const partitions = FIRST_NODE_PARTITIONS.map((partition) => ({ partition, partitionEpoch: 1 }))
    const turns = vi.spyOn(cluster.node(0).host, 'nextTurn')
    let longVisits = 4000
    for (let i = 0; i < 100; i++) {
      const outcome = new Outcome(sink, i, Opcode.findPrefix, Number.POSITIVE_INFINITY)
      keySearches.add({ region, durability: 'quorum', partitions, outcome }, () =>
        longVisits-- > 0 ? 'again' : 'none',
      )
    }
    await cluster.waitFor(() => sink.completed.mock.calls.length === 100)
    expect(turns.mock.calls.length).toBeGreaterThan(1)
    expect(turns.mock.calls.length).toBeLessThan(40)
  })
})
