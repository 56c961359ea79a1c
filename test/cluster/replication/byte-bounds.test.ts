/** Tests that the state which a node holds for clients is bounded in bytes, however large each item is. */

import { expect, it, onTestFinished } from 'vitest'
import { Engine } from '../../../src/engine/engine.ts'
import { admits } from '../../../src/engine/entry-tags.ts'
import { FillLeases } from '../../../src/features/loading/fill-leases.ts'
import { PassedValues } from '../../../src/features/loading/passed-values.ts'
import { Link } from '../../../src/features/sites/link.ts'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { roleTag } from '../../../src/kernel/role-tags.ts'
import { Gateway } from '../../../src/node/gateway/gateway.ts'
import type { RegionClients } from '../../../src/node/gateway/gateway-client.ts'
import { ReservedRemovals } from '../../../src/replication/state/regions/reserved-entries.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { Codec } from '../../../src/wire/operations.ts'
import type { BatchRequest } from '../../../src/wire/services/cache-service.ts'
import { ClusterBench } from '../../support/clusters/cluster-bench.ts'
import { publish } from '../../support/protocol/raw-messages.ts'

const MIB = 1024 * 1024

function joined(tags: readonly Uint8Array[]): Uint8Array {
  const w = new ByteWriter()
  for (const tag of tags) w.blob(tag)
  return w.toBytes()
}

it('a node remembers only the access-role tags of a removed entry', () => {
  const removals = new ReservedRemovals()
  removals.recordRemoval(0, 1, 7, joined([roleTag('admin'), new Uint8Array(200)]))
  expect(removals.tagsOf(0, 1, 7)).toEqual(joined([roleTag('admin')]))
})

it("a node hides the removal of an entry from all roles after dropping the entry's access tags to save memory", () => {
  const removals = new ReservedRemovals()
  const role = roleTag('r'.repeat(250))
  const tags = joined(Array.from({ length: 16 }, () => role))
  for (let sequence = 1; sequence <= 5000; sequence++) removals.recordRemoval(0, sequence, 7, tags)
  const isShown = (sequence: number): boolean => {
    const noted = removals.tagsOf(0, sequence, 7)
    return noted === undefined || admits(noted, 0, noted.length, [role])
  }
  expect([isShown(1), isShown(5000)]).toEqual([false, true])
})

it('a node revokes the leases of running loads if its list of invalidated tags takes too much memory', () => {
  const engine = new Engine({ hashKey: { low: 1, high: 2 }, memory: new MemoryAccount(64 * MIB) })
  const leases = new FillLeases(engine, new VirtualTime(), undefined, () => {}, new PassedValues(64 * MIB))
  const countSurvivingLoads = (loads: number): number => {
    for (let hash = 0; hash < loads; hash++) leases.grant(0, 1, hash, 0, {}, 30_000, Uint8Array.of(1))
    for (let i = 0; i < 500; i++) leases.onTagInvalidated(0, 0, new Uint8Array(256))
    const count = leases.keysBeingLoaded(0, 0).length
    leases.endPartitionLeases(0)
    return count
  }
  expect(countSurvivingLoads(200) * 500 * 256).toBeLessThan(16 * MIB)
  expect(countSurvivingLoads(100)).toBe(100)
})

it("the tags of queued conflicts between sites count towards the queue's byte limit", () => {
  // The link is built without arguments, because queueing conflicts does not use the region.
  const link = new Link(...([] as unknown as ConstructorParameters<typeof Link>))
  const value = { site: 'eu', timeMs: 0, codec: 0, bytes: new Uint8Array(1) }
  const tags = [new Uint8Array(16_000), new Uint8Array(16_000)]
  const conflict = {
    key: new Uint8Array(1),
    version: { epoch: 1, sequence: 1 },
    winner: value,
    loser: value,
    tags,
  }
  for (let i = 0; i < 200; i++) link.queueConflict(conflict)
  expect(link.hasRoomForConflicts).toBe(false)
})

it('a unary batch returns no more than 256 MiB', async () => {
  const entry = { value: { codec: Codec.bytes, bytes: new Uint8Array(16 * MIB) } }
  const clients = (async () => ({ getEntry: async () => entry })) as unknown as RegionClients
  const operations = Array.from({ length: 20 }, () => ({ get: { region: '', key: 'key' } }))
  const request = { region: '', operations } as unknown as BatchRequest
  const call = { timeoutMs: undefined, signal: new AbortController().signal }
  const { results } = await new Gateway(clients, 16 * MIB).batch(request, call)
  expect(results.map(({ error }) => error?.code)).toEqual([
    ...new Array(16).fill(undefined),
    ...new Array(4).fill('VALUE_TOO_LARGE'),
  ])
})

it('published messages keep their order and use flow-control credit while the primary waits for its lease', async () => {
  const bench = await ClusterBench.start({
    node: { partitionCount: 1, creditBytes: MIB, replicaTimeoutMs: 10_000 },
  })
  onTestFinished(() => bench.cluster.close())
  const client = await bench.client(bench.primaryOf(0))
  const { network, time } = bench.cluster
  const cache = await bench.cluster.connect()
  const received: unknown[] = []
  await bench.run(cache.subscribe<Uint8Array>('news', (message) => void received.push(message[0])))
  const release = network.hold(({ type }) => type === FrameType.ack)
  await time.advance(1000)
  const numbers = Array.from({ length: 30 }, (_, i) => i)
  for (const i of numbers) void publish(client, 'news', [new Uint8Array(60_000).fill(i)])
  void client.set('behind', Uint8Array.of(1))
  await time.advance(50)
  expect(bench.replica(bench.primaryOf(0), 'behind').lastSequence).toBe(0)
  release()
  await time.advance(500)
  expect(bench.replica(bench.primaryOf(0), 'behind').lastSequence).toBe(1)
  expect(received).toEqual(numbers)
})
