import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { RecordHasher } from '../../../src/consensus/record-hash.ts'
import type { Epoch, RegionId } from '../../../src/kernel/ids.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import { NO_JOBS } from '../../../src/topology/jobs.ts'
import { RecordEncoder } from '../../../src/topology/record-encoder.ts'
import type { RegionRecord, Topology } from '../../../src/topology/topology.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

const JOB = {
  name: 'backup',
  kind: 'backup',
  schedule: '@daily',
  timeZone: 'UTC',
  timeLimitMs: 1000,
  startWithinMs: 1000,
  spec: '{}',
  accountedMs: 1_700_000_000_000,
  busyUntilMs: 0,
  doneCount: 0,
  failedCount: 0,
  missedCount: 0,
}
const REGION: RegionRecord = {
  regionId: 0 as RegionId,
  name: 'sessions',
  group: 'default',
  sizeBytes: 0,
  maxEntries: 0,
  ttlMs: 0,
  policy: 'lru',
  durability: 'quorum',
  read: 'primary',
  minInSync: 1,
}
const PARTITIONS = 24
const FIRST = makeTopology({ nodes: 4, partitions: PARTITIONS })

/** Functions that modify a topology. Each function affects the encoded bytes in a different way. */
const STEPS: readonly ((topology: Topology, p: number) => Topology)[] = [
  // These steps change the encoded length of one partition.
  (topology, p) => withPartition(topology, p, { learners: [{ node: 3, session: topology.epoch }] }),
  (topology, p) => withPartition(topology, p, { learners: [] }),
  (topology, p) => withPartition(topology, p, { recoveredAt: topology.partitions[p]?.partitionEpoch ?? 0 }),
  // Changing the length of the cluster name shifts all later bytes.
  (topology, p) => ({ ...topology, clusterName: 'c'.repeat(p) }),
  (topology) => ({ ...topology, ring: { ...topology.ring, paused: !topology.ring.paused } }),
  (topology, p) => ({ ...topology, partitions: topology.partitions.slice(0, Math.max(1, p)) }),
  (topology) => ({ ...topology, partitions: [...topology.partitions, ...FIRST.partitions].slice(0, 60) }),
  (topology) => ({ ...topology, hashKey: topology.hashKey === undefined ? FIRST.hashKey : undefined }),
  // These steps change the fields that are encoded after the partitions.
  (topology, p) => ({ ...topology, jobs: { ...NO_JOBS, jobs: [{ ...JOB, name: 'j'.repeat(p + 1) }] } }),
  (topology) => (topology.jobs === undefined ? topology : { ...topology, jobs: NO_JOBS }),
  (topology) => ({ ...topology, featureLevel: 2 }),
  (topology) => ({ ...topology, featureLevel: 4 }),
  (topology) => ({ ...topology, regions: topology.regions.length === 0 ? [REGION] : [] }),
  () => FIRST,
]

describe('the incremental topology encoder', () => {
  it.each(['node', 'client'] as const)(
    'produces the same %s encoding as `encodeTopology`',
    async (audience) => {
      const step = fc.tuple(fc.nat(STEPS.length - 1), fc.nat(PARTITIONS - 1))
      await fc.assert(
        fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
          const encoder = new RecordEncoder(audience)
          let topology = FIRST
          for (const [kind, p] of steps) {
            const changed = STEPS[kind]?.(topology, p % topology.partitions.length) ?? topology
            topology = { ...changed, epoch: (topology.epoch + 1) as Epoch }
            expect(encoder.encode(topology)).toEqual(encodeTopology(topology, audience))
          }
        }),
      )
    },
  )

  it('does not modify the bytes that it returned earlier', () => {
    const encoder = new RecordEncoder('node')
    const first = encoder.encode(FIRST)
    encoder.encode({ ...FIRST, clusterName: 'another' })
    expect(first).toEqual(encodeTopology(FIRST, 'node'))
  })
})

describe('the hash of a topology', () => {
  it("depends only on the topology's content, not on the topologies that were hashed before", async () => {
    const step = fc.tuple(fc.nat(STEPS.length - 1), fc.nat(PARTITIONS - 1))
    await fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 30 }), (steps) => {
        const hasher = new RecordHasher()
        let topology: Topology = { ...FIRST, featureLevel: 4 }
        const hashes = new Map([[hasher.hash(topology), encodeTopology(topology, 'node')]])
        for (const [kind, p] of steps) {
          const changed = STEPS[kind]?.(topology, p % topology.partitions.length) ?? topology
          // Restores the hash key, because a topology for nodes always has one.
          topology = { ...changed, hashKey: FIRST.hashKey, featureLevel: 4 }
          const hash = hasher.hash(topology)
          const encoded = encodeTopology(topology, 'node')
          expect(hash).toBe(new RecordHasher().hash(topology))
          expect(hashes.get(hash) ?? encoded).toEqual(encoded)
          hashes.set(hash, encoded)
        }
        expect(hashes.size).toBe(
          new Set([...hashes.values()].map((bytes) => Buffer.from(bytes).toString('hex'))).size,
        )
      }),
    )
  })
})
