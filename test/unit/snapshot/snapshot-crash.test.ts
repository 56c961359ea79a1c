/**
 * Tests that a crash at any moment of a snapshot leaves the earlier snapshots intact, and that a partial snapshot is
 * never listed. Also tests that damage to any record is detected.
 */

import { beforeAll, describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { idOfKey } from '../../../src/snapshot/layout.ts'
import type { SnapshotLibrary } from '../../../src/snapshot/snapshot-library.ts'
import { sized } from '../../support/runner/test-size.ts'
import { CLUSTER_ID, type Content, newEngine, SnapshotWorld } from '../../support/snapshots/snapshot-world.ts'

const PARTITIONS = [0, 5]

/**
 * Returns the step size for loops over the number of unsynced batches that survive a crash. A full test run tries every
 * number from 0 to `most`, and a quick run tries only 0 and `most`.
 */
const step = (most: number): number => sized(Math.max(1, most), 1)

/**
 * Creates a simulated node with a full snapshot and an incremental snapshot on top of the full snapshot. Every call
 * gives the same result.
 */
async function twoSnapshots(): Promise<{ world: SnapshotWorld; library: SnapshotLibrary }> {
  const world = new SnapshotWorld(4, {
    partitions: PARTITIONS,
    keys: sized(10, 60),
    valueBytesMax: 40_000,
    largePerMille: 30,
  })
  world.fill()
  const library = await world.open()
  await world.create(library)
  for (let i = 0; i < 30; i++) world.mutate(PARTITIONS[i % 2] as number)
  await world.create(library)
  return { world, library }
}

/**
 * Runs `work`, and crashes the process after `events` simulated events. Up to `surviving` unsynced batches survive the
 * crash.
 */
async function crashAfter(
  world: SnapshotWorld,
  events: number,
  surviving: number,
  work: () => Promise<unknown>,
): Promise<{ crashed: boolean; unsynced: number }> {
  let left = events
  let crashed = false
  let unsynced = 0
  const crash = (): void => {
    crashed = true
    unsynced = world.disk.unsynced
    world.disk.crash(Math.min(surviving, unsynced))
    world.host.crash()
  }
  world.time.afterEvent = () => {
    if (--left === 0) crash()
  }
  work().catch(() => {})
  // With 0 events, the process crashes before any disk operation completes.
  if (events === 0) world.time.after(0, crash)
  await world.time.advance(60_000)
  world.time.afterEvent = undefined
  return { crashed, unsynced }
}

async function expectIntact(world: SnapshotWorld, library: SnapshotLibrary): Promise<void> {
  const ids = library.list().map(({ id }) => id)
  expect(library.unusable()).toEqual([])
  for (const id of ids) {
    const { problems, entries } = await world.time.until(library.verify(id))
    expect([problems, entries]).toEqual([[], library.show(id).entries])
  }
  // The disk must contain no records except those of the listed snapshots.
  expect(new Set(world.disk.keys().map(idOfKey))).toEqual(new Set(ids))
}

describe('process crashes', () => {
  it.each(sized<readonly ('full' | 'incremental')[]>(['incremental'], ['full', 'incremental']))(
    'a crash while writing a snapshot (%s) leaves the earlier snapshots intact',
    async (kind) => {
      const outcomes = new Set<number>()
      for (let events = 0; ; events++) {
        let most = 0
        for (let surviving = 0; surviving <= most; surviving += step(most)) {
          const { world, library } = await twoSnapshots()
          const before = library.list().map(({ id }) => id)
          for (let i = 0; i < 30; i++) world.mutate(PARTITIONS[i % 2] as number)
          const { crashed, unsynced } = await crashAfter(world, events, surviving, () =>
            library.create({
              clusterId: CLUSTER_ID,
              node: 'a',
              source: world.source,
              kind,
              sliceBytes: 100_000,
            }),
          )
          if (!crashed) {
            expect(outcomes).toEqual(new Set([2, 3]))
            return
          }
          most = unsynced
          const again = await world.open()
          expect(
            again
              .list()
              .slice(0, 2)
              .map(({ id }) => id),
          ).toEqual(before)
          outcomes.add(again.list().length)
          await expectIntact(world, again)
        }
      }
    },
  )

  it('a crash during a deletion leaves each snapshot either intact or completely removed', async () => {
    const outcomes = new Set<number>()
    for (let events = 0; ; events++) {
      let most = 0
      for (let surviving = 0; surviving <= most; surviving += step(most)) {
        const { world, library } = await twoSnapshots()
        const { id } = library.list()[0] as { id: string }
        const { crashed, unsynced } = await crashAfter(world, events, surviving, () =>
          library.delete(id, { cascade: true }),
        )
        if (!crashed) {
          expect(outcomes).toEqual(new Set([0, 1, 2]))
          return
        }
        most = unsynced
        const again = await world.open()
        outcomes.add(again.list().length)
        await expectIntact(world, again)
      }
    }
  })
})

describe('damage to a snapshot', () => {
  let world: SnapshotWorld
  let full: string
  let incremental: string
  let sealed: Map<number, Content>
  beforeAll(async () => {
    const made = await twoSnapshots()
    world = made.world
    ;[full = '', incremental = ''] = made.library.list().map(({ id }) => id)
    sealed = new Map(world.sealed)
  })

  /** Damages a record, calls `look` with a newly opened library, and then restores the record. */
  async function damaged(
    key: string,
    change: (value: Uint8Array) => Uint8Array,
    look: (library: SnapshotLibrary) => Promise<void>,
  ): Promise<void> {
    let kept = new Uint8Array(0)
    world.disk.damage(key, (value) => {
      kept = value.slice()
      return change(value)
    })
    await look(await world.open())
    world.disk.damage(key, () => kept)
  }

  it('is detected if one bit of any record is flipped', async () => {
    for (const key of world.disk.keys()) {
      const flip = (value: Uint8Array): Uint8Array => {
        const at = world.below(value.length)
        value[at] = (value[at] as number) ^ (1 << world.below(8))
        return value
      }
      await damaged(key, flip, async (library) => {
        const id = idOfKey(key)
        const unusable = library.unusable().map((one) => one.id)
        if (key === `${id}/~`) {
          expect(unusable).toContain(id)
          expect(() => library.show(id)).toThrow(/damaged/)
          return
        }
        expect(unusable).toEqual([])
        const { problems } = await world.time.until(library.verify(id))
        expect(problems.map(({ error }) => error.message).join()).toContain(key)
      })
    }
  })

  it('is detected if a record is empty, truncated or replaced by another record', async () => {
    const keys = world.disk.keys().filter((key) => !key.endsWith('~'))
    const values = new Map<string, Uint8Array>()
    for (const key of keys) world.disk.damage(key, (value) => values.set(key, value).get(key) as Uint8Array)
    for (const [i, key] of keys.entries()) {
      const other = values.get(keys[(i + 1) % keys.length] as string) as Uint8Array
      for (const change of [
        () => other,
        (value: Uint8Array) => value.subarray(0, value.length >>> 1),
        () => new Uint8Array(0),
      ]) {
        await damaged(key, change, async (library) => {
          const { problems } = await world.time.until(library.verify(idOfKey(key)))
          expect(problems).toHaveLength(1)
        })
      }
    }
  })

  it('affects only the damaged partition, which the next snapshot writes in full', async () => {
    const key = world.disk.keys().find((one) => one.startsWith(`${full}/p0000005/`)) as string
    const library = await world.open()
    const cut = (value: Uint8Array): Uint8Array => value.subarray(0, 20)
    world.disk.damage(key, cut)
    // Also damages the partition's summary in the incremental snapshot.
    world.disk.damage(`${incremental}/p0000005/~`, cut)
    await expect(world.read(library, incremental, 5)).rejects.toMatchObject({ code: 'DATA_LOSS' })
    const engine = newEngine()
    engine.addPartition(0)
    const loading = library.loadInto(incremental, 0, engine, { nowMs: 0 })
    expect((await world.time.until(loading))?.loaded).toBe(sealed.get(0)?.size)
    const next = await world.create(library)
    expect(next.kind).toBe('incremental')
    expect((await world.read(library, next.id, 5)).content).toEqual(world.sealed.get(5))
    expect((await world.read(library, next.id, 0)).content).toEqual(world.sealed.get(0))
  })
})

describe('a full disk', () => {
  it('makes the new snapshot fail, but leaves earlier snapshots intact', async () => {
    const { world, library } = await twoSnapshots()
    world.set(0, 1)
    world.disk.full = true
    await expect(world.create(library, { kind: 'full' })).rejects.toThrow(CacheError)
    world.disk.full = false
    expect(library.list()).toHaveLength(2)
    await expectIntact(world, await world.open())
    await world.create(library, { kind: 'full' })
    expect(library.list()).toHaveLength(3)
  })
})
