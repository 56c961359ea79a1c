/** Tests what a restore writes, skips and reports. The target is a fake cluster that only records the calls. */

import { describe, expect, it } from 'vitest'
import { BackupReader } from '../../../src/backup/backup-reader.ts'
import {
  type RestoredEntry,
  type RestoreReport,
  RestoreRun,
  type RestoreSpec,
  type RestoreTarget,
} from '../../../src/backup/restore-run.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { immediateCompression } from '../../../src/snapshot/compression.ts'
import { Pace } from '../../../src/snapshot/pace.ts'
import type { RegionRecord } from '../../../src/topology/topology.ts'
import { BackupWorld } from '../../support/backup/backup-world.ts'
import { sized } from '../../support/runner/test-size.ts'

/** A fake cluster that records the regions and entries that a restore creates. */
class RecordingTarget implements RestoreTarget {
  readonly security = {} as never
  readonly records: RegionRecord[]
  readonly created: string[] = []
  readonly written: { readonly region: string; readonly entry: RestoredEntry }[] = []
  losses = () => 0
  underWay = 0
  mostUnderWay = 0
  /** Decides the result of writing the `n`th entry. */
  answer: (n: number) => Promise<'written' | 'kept'> = async () => 'written'

  constructor(records: RegionRecord[]) {
    this.records = records
  }

  regions(): readonly RegionRecord[] {
    return this.records
  }

  async createRegion(region: RegionRecord): Promise<void> {
    this.created.push(region.name)
  }

  async write(region: string, entry: RestoredEntry): Promise<'written' | 'kept'> {
    const n = this.written.push({ region, entry }) - 1
    this.mostUnderWay = Math.max(this.mostUnderWay, ++this.underWay)
    try {
      return await this.answer(n)
    } finally {
      this.underWay--
    }
  }
}

async function restore(
  world: BackupWorld,
  target: RecordingTarget,
  spec: Partial<RestoreSpec> = {},
  signal?: AbortSignal,
): Promise<RestoreReport> {
  const { host } = world.snapshots
  const full: RestoreSpec = {
    name: 'one',
    place: '',
    regions: [],
    prefix: '',
    mode: 'absent',
    dryRun: false,
    skipDamaged: false,
    bytesPerSecond: 0,
    ...spec,
  }
  const pace = new Pace(new WorkScheduler(host, host), {
    bytesPerSecond: full.bytesPerSecond,
    ...(signal === undefined ? {} : { signal }),
  })
  const reading = BackupReader.open(full.name, {
    store: world.store,
    compression: immediateCompression,
    pace,
    signal,
  })
  const reader = await world.time.until(reading)
  const options = signal === undefined ? {} : { signal }
  return world.time.until(new RestoreRun(full, reader, target, host, options).run(), 3_600_000)
}

async function backedUp(seed: number): Promise<BackupWorld> {
  const world = new BackupWorld(seed)
  await world.create()
  return world
}

const keyOf = ({ key }: RestoredEntry): string => Buffer.from(key).toString()

describe('a restore', () => {
  it('writes each entry once and in full to the region of the same name, and creates missing regions', async () => {
    const world = await backedUp(1)
    const regions = [...world.snapshots.source.regions()]
    const first = regions[0] as RegionRecord
    // The first region already exists in the target, with a different id.
    const target = new RecordingTarget([{ ...first, regionId: 99 as RegionRecord['regionId'], ttlMs: 5 }])
    const report = await restore(world, target)
    expect(target.created).toEqual(['region-7'])
    expect(report.differences).toEqual(['region region-1: ttlMs is 5 here, 0 in the backup'])
    const alive = [...world.snapshots.sealed.values()].reduce((sum, content) => sum + content.size, 0)
    expect(report.written + report.expired).toBe(alive)
    expect(target.written).toHaveLength(report.written)
    const names = target.written.map(({ region, entry }) => `${region}/${keyOf(entry)}`)
    expect(new Set(names).size).toBeGreaterThan(50)
    for (const { region, entry } of target.written) {
      const number = Number(keyOf(entry).slice('key-'.length))
      expect(region).toBe(number % 2 === 0 ? 'region-1' : 'region-7')
      expect(entry.expiresAtMs === 0 || entry.expiresAtMs > 0).toBe(true)
    }
    expect(target.written.some(({ entry }) => entry.value.length > 65_536)).toBe(true)
  })

  it.for([
    ['absent', '', true],
    ['newer', 'eu', true],
    ['absent', 'us', false],
    ['overwrite', '', false],
  ] as const)(
    'in the mode %s with the source site "%s" is refused: %s',
    async ([mode, source, isRefused]) => {
      const world = await backedUp(2)
      const sites = { site: 'eu', source, members: [{ name: 'eu' }, { name: 'us' }] } as never
      const [, second] = world.snapshots.source.regions()
      const target = new RecordingTarget([{ ...(second as RegionRecord), sites }])
      const code = await restore(world, target, { mode }).then(
        () => 'done',
        (error) => error.code,
      )
      expect([code, target.created.length + target.written.length === 0]).toEqual([
        isRefused ? 'INVALID_ARGUMENT' : 'done',
        isRefused,
      ])
    },
  )

  it('fails if a partition loses its data during the restore', async () => {
    const world = await backedUp(2)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    target.losses = () => Number(target.written.length > 10)
    await expect(restore(world, target)).rejects.toMatchObject({ code: 'DATA_LOSS' })
  })

  it('skips entries that have expired since the backup', async () => {
    const world = await backedUp(2)
    await world.time.advance(200_000)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    const report = await restore(world, target)
    expect(report.expired).toBeGreaterThan(20)
    for (const { entry } of target.written) expect(entry.expiresAtMs).toBe(0)
  })

  it('restores the time to live that is recorded with an entry, from a backup of format 7', async () => {
    const world = new BackupWorld(5)
    const { snapshots } = world
    const endMs = snapshots.time.wallMs() + 500_000
    snapshots.set(1, 2, endMs)
    snapshots.engine.setExpiry(snapshots.find(1, 2), endMs, snapshots.epoch, snapshots.next(1), 1_800_000)
    expect((await world.create()).format).toBe(7)
    const target = new RecordingTarget([...snapshots.source.regions()])
    await restore(world, target)
    const touched = target.written.filter(({ entry }) => entry.expiresAtMs === endMs)
    expect(touched.map(({ entry }) => [keyOf(entry), entry.ttlMs])).toEqual([['key-2', 1_800_000]])
  })

  it('restores grace periods, and skips entries whose tag was invalidated', async () => {
    const world = new BackupWorld(5)
    const { snapshots } = world
    const endMs = snapshots.time.wallMs() + 500_000
    snapshots.set(1, 2, endMs, 60_000)
    snapshots.invalidate(0, 'one')
    expect((await world.create({ name: 'two' })).format).toBe(6)
    const target = new RecordingTarget([...snapshots.source.regions()])
    await restore(world, target, { name: 'two' })
    const graceful = target.written.filter(({ entry }) => entry.graceMs > 0)
    expect(graceful.map(({ entry }) => [keyOf(entry), entry.expiresAtMs, entry.graceMs])).toEqual([
      ['key-2', endMs, 60_000],
    ])
    const hidden = [...snapshots.engine.tags.find(0, 1, Buffer.from('one'))]
    const restored = new Set(target.written.map(({ entry }) => keyOf(entry)))
    expect(hidden.length).toBeGreaterThan(3)
    expect(restored.size).toBeGreaterThan(30)
    expect(target.written.length).toBeLessThanOrEqual(snapshots.engine.stats.entries - hidden.length)
  })

  it('writes only the selected regions and key prefix', async () => {
    const world = await backedUp(3)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    const report = await restore(world, target, { regions: ['region-7'], prefix: 'key-1' })
    expect(report.passedOver).toBeGreaterThan(0)
    expect(report.written).toBe(target.written.length)
    for (const { region, entry } of target.written) {
      expect(region).toBe('region-7')
      expect(keyOf(entry)).toMatch(/^key-1/)
    }
    await expect(restore(world, target, { regions: ['region-8'] })).rejects.toMatchObject({
      code: 'UNKNOWN_REGION',
    })
  })

  it('continues when an entry already exists or is refused, and counts both cases in its report', async () => {
    const world = await backedUp(4)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    target.answer = async (n) => {
      if (n % 3 === 0) return 'kept'
      if (n % 3 === 1) throw new CacheError('VALUE_TOO_LARGE', 'at most so many bytes')
      return 'written'
    }
    const report = await restore(world, target)
    const all = target.written.length
    expect([report.kept, report.refused, report.written]).toEqual([
      Math.ceil(all / 3),
      Math.ceil((all - 1) / 3),
      Math.floor(all / 3),
    ])
    expect(report.refusals).toEqual(['at most so many bytes'])
  })

  it("fails with the cluster's error when the cluster cannot accept any more entries", async () => {
    const world = await backedUp(5)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    target.answer = async (n) => {
      if (n > 40) throw new CacheError('OVERLOADED', 'the memory is full')
      return 'written'
    }
    await expect(restore(world, target)).rejects.toMatchObject({ code: 'OVERLOADED' })
    expect(target.underWay).toBe(0)
  })

  it('limits its concurrent writes when the cluster is slow', async () => {
    const keys = sized(900, 2000)
    const world = new BackupWorld(6, { keys, valueBytesMax: 100, largePerMille: 0 })
    await world.create()
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    const { host } = world.snapshots
    target.answer = () => new Promise((resolve) => host.after(50, () => resolve('written')))
    const report = await restore(world, target)
    expect(report.written + report.expired).toBe(7 * keys)
    expect(target.mostUnderWay).toBeLessThanOrEqual(4096)
  })

  it('fails on a damaged partition, or skips only that partition with `skipDamaged`', async () => {
    const world = await backedUp(7)
    const name = [...world.store.objects.keys()].find((one) => one.endsWith('.data')) as string
    world.store.damage(name, 200)
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    await expect(restore(world, target)).rejects.toMatchObject({
      code: 'DATA_LOSS',
      message: expect.stringContaining(name),
    })
    const rest = new RecordingTarget([...world.snapshots.source.regions()])
    const report = await restore(world, rest, { skipDamaged: true })
    expect(report.damaged).toHaveLength(1)
    expect(report.partitionsDone).toBe(6)
  })

  it('creates nothing in a dry run', async () => {
    const world = await backedUp(8)
    const target = new RecordingTarget([])
    const report = await restore(world, target, { dryRun: true })
    expect(target.created).toEqual([])
    expect(target.written).toEqual([])
    expect(report.written).toBeGreaterThan(50)
    expect(report.regions.map(({ created }) => created)).toEqual([true, true])
  })

  it('respects its rate limit', async () => {
    const world = await backedUp(9)
    const { host } = world.snapshots
    const target = new RecordingTarget([...world.snapshots.source.regions()])
    const begunMs = host.monotonicMs()
    const report = await restore(world, target, { bytesPerSecond: 100_000 })
    expect((host.monotonicMs() - begunMs) / 1000).toBeGreaterThan((0.8 * report.rawBytes) / 100_000)
  })
})
