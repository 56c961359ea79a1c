import * as fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'
import type { Epoch } from '../../../src/kernel/ids.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { DurableChange } from '../../../src/kernel/storage/durable-store.ts'
import { MemoryStore } from '../../../src/kernel/storage/memory-store.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'
import { sized } from '../../support/runner/test-size.ts'

const ballot = { round: 3, proposer: 'a/1' }

describe('ConsensusStore', () => {
  it('restores the topology, acceptor state and disk id after a restart', async () => {
    const disk = new MemoryStore()
    const first = await ConsensusStore.open(disk, new SeededRandom(1))
    expect(first.kept).toEqual({ topology: undefined, acceptor: undefined })
    const topology = makeTopology({ nodes: 3 })
    const state = { slot: 2, promised: ballot, accepted: { ballot, value: Uint8Array.from([1]) } }
    await first.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync: true })
    await first.saveSlot(state)
    const second = await ConsensusStore.open(disk, new SeededRandom(2))
    expect(second.diskId).toBe(first.diskId)
    expect(second.kept.acceptor).toEqual(state)
    expect(second.kept.topology).toEqual(topology)
  })

  it('syncs the next topology write to disk if the previous synced write failed', async () => {
    const disk = new MemoryStore()
    const store = await ConsensusStore.open(disk, new SeededRandom(1))
    const write = vi.spyOn(disk, 'write').mockRejectedValueOnce(new Error('full'))
    const save = (epoch: number, sync: boolean) => {
      const topology = { ...makeTopology({ nodes: 3 }), epoch: epoch as Epoch }
      return store.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync })
    }
    await expect(save(1, true)).rejects.toThrow('full')
    await save(2, false)
    await save(3, false)
    expect(write.mock.calls.map((call) => call.at(1))).toEqual([
      { sync: true },
      { sync: true },
      { sync: false },
    ])
  })

  it('retries a failed topology write when it saves its vote for the next Paxos slot', async () => {
    const disk = new MemoryStore()
    let fails = true
    const store = await ConsensusStore.open(
      {
        get: (key) => disk.get(key),
        entries: (prefix) => disk.entries(prefix),
        close: () => disk.close(),
        write: (changes) =>
          fails && changes.length === 1 && changes[0]?.key === 'register/record'
            ? Promise.reject(new Error('full'))
            : disk.write(changes),
      },
      new SeededRandom(1),
    )
    const topology = makeTopology({ nodes: 3 })
    await expect(
      store.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync: false }),
    ).rejects.toThrow('full')
    fails = false
    await store.saveSlot({ slot: 2, promised: ballot, accepted: undefined })
    const next = await ConsensusStore.open(disk, new SeededRandom(2))
    expect(next.kept.topology).toEqual(topology)
    expect(next.kept.acceptor?.promised).toEqual(ballot)
  })

  it('refuses to open unreadable data, and advises moving the directory away', async () => {
    const disk = new MemoryStore()
    await disk.write([{ key: 'register/record', value: Uint8Array.from([9, 9, 9]) }])
    await expect(ConsensusStore.open(disk, new SeededRandom(1))).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('move the directory away'),
    })
  })
})

describe('storing topologies that differ only in their partitions', () => {
  const LEVEL = 4
  const encode = (topology: Topology) => () => encodeTopology(topology, 'node')

  /** Returns a sequence of topologies. Each topology changes one partition, and every 50th also changes the ring. */
  function history(length: number): readonly Topology[] {
    const records: Topology[] = [{ ...makeTopology({ nodes: 3, partitions: 64 }), featureLevel: LEVEL }]
    for (let i = 1; i < length; i++) {
      const before = records[i - 1] as Topology
      const epoch = (before.epoch + 1) as Epoch
      const learners = i % 3 === 0 ? [] : [{ node: 2, session: epoch }]
      const next = withPartition({ ...before, epoch }, i % 64, {
        inSync: [i % 2],
        primary: i % 2,
        learners,
      })
      records.push(i % 50 === 0 ? { ...next, ring: { ...next.ring, paused: i % 100 === 0 } } : next)
    }
    return records
  }

  it('the store restores the topology after a restart, even if some disk writes failed', async () => {
    const records = history(200)
    await fc.assert(
      fc.property(
        fc.array(fc.constantFrom('kept', 'kept', 'failed', 'in part'), { minLength: 1, maxLength: 199 }),
        fc.nat(),
        async (writes, luck) => {
          const disk = new MemoryStore()
          let fate = 'kept'
          const faulty = {
            get: (key: string) => disk.get(key),
            entries: (prefix: string) => disk.entries(prefix),
            close: () => disk.close(),
            write: async (changes: readonly DurableChange[]) => {
              if (fate === 'in part')
                await disk.write(changes.filter((_, at) => (luck >> (at % 16)) % 2 === 0))
              if (fate !== 'kept') throw new Error('full')
              await disk.write(changes)
            },
          }
          const store = await ConsensusStore.open(faulty, new SeededRandom(1))
          let safe: Topology | undefined
          for (const [at, how] of ['kept', ...writes].entries()) {
            fate = how
            const topology = records[at] as Topology
            const isKept = await store.saveRecord(topology, encode(topology), { sync: false }).then(
              () => true,
              () => false,
            )
            expect(isKept).toBe(how === 'kept')
            if (isKept) safe = topology
          }
          const next = await ConsensusStore.open(disk, new SeededRandom(2))
          const found = next.kept.topology as Topology
          expect(found.epoch).toBeGreaterThanOrEqual(safe?.epoch ?? 0)
          expect(found).toEqual(records.find(({ epoch }) => epoch === found.epoch))
          // Saving a vote for the next slot also saves the newest topology.
          fate = 'kept'
          const newest = records[writes.length] as Topology
          await store.saveSlot({ slot: newest.epoch + 1, promised: ballot, accepted: undefined })
          expect((await ConsensusStore.open(disk, new SeededRandom(3))).kept.topology).toEqual(newest)
        },
      ),
      { numRuns: sized(20, 60) },
    )
  })

  it('from feature level 11 on, the store refuses any flipped bit, and still opens what an earlier level wrote', async () => {
    const disk = new MemoryStore()
    const store = await ConsensusStore.open(disk, new SeededRandom(1))
    const reopen = async () => (await ConsensusStore.open(disk, new SeededRandom(2))).kept.topology
    for (const [at, record] of history(6).entries()) {
      const topology = { ...record, featureLevel: at < 3 ? 10 : 11 }
      await store.saveRecord(topology, encode(topology), { sync: false })
      await store.saveSlot({ slot: topology.epoch + 1, promised: ballot, accepted: undefined })
      expect(await reopen()).toEqual(topology)
    }
    const stored = await disk.entries('register/')
    expect(stored).toHaveLength(4)
    for (const [key, value] of stored) {
      for (let bit = 0; bit < value.length * 8; bit += sized(7, 1)) {
        await disk.write([
          { key, value: value.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit % 8)) : byte)) },
        ])
        await expect(reopen()).rejects.toMatchObject({ code: 'CONFIGURATION' })
      }
      await disk.write([{ key, value }])
    }
  })

  it.for([10, 11])(
    'at feature level %i, the store restores the promise beside an accepted value',
    async (featureLevel) => {
      const disk = new MemoryStore()
      const store = await ConsensusStore.open(disk, new SeededRandom(1))
      const topology = { ...(history(1)[0] as Topology), featureLevel }
      await store.saveRecord(topology, encode(topology), { sync: false })
      const accepted = { ballot, value: Uint8Array.of(1, 2, 3) }
      for (const promised of [ballot, { ...ballot, round: ballot.round + 1 }, { ...ballot, proposer: 'z' }]) {
        const state = { slot: topology.epoch + 1, promised, accepted }
        await store.saveSlot(state)
        expect((await ConsensusStore.open(disk, new SeededRandom(2))).kept.acceptor).toEqual(state)
      }
    },
  )

  it('the store writes small deltas, and removes outdated deltas', async () => {
    const disk = new MemoryStore()
    const store = await ConsensusStore.open(disk, new SeededRandom(1))
    for (const topology of history(200)) await store.saveRecord(topology, encode(topology), { sync: false })
    const changes = await disk.entries('register/change/')
    expect(changes.length).toBeLessThanOrEqual(65)
    for (const [, value] of changes) expect(value.length).toBeLessThan(20)
  })
})
