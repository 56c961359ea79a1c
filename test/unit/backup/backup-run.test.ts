/**
 * Tests the content of a backup of a whole cluster, and how the backup handles failures of nodes, of the run itself and
 * of the backup location.
 */

import { describe, expect, it } from 'vitest'
import { listBackups, pruneBackups } from '../../../src/backup/backup-catalog.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { BackupWorld, STALL_MS } from '../../support/backup/backup-world.ts'
import { MemoryStore } from '../../support/backup/memory-store.ts'
import { sized } from '../../support/runner/test-size.ts'

const SEEDS = Array.from({ length: sized(2, 6) }, (_, i) => i + 1)

async function states(world: BackupWorld): Promise<Record<string, string>> {
  const listings = await world.time.until(listBackups(world.store))
  return Object.fromEntries(listings.map(({ name, state }) => [name, state]))
}

/** Changes entries at random moments while the nodes write the backup. */
function keepChanging(world: BackupWorld, changes = 300): void {
  let left = changes
  world.time.afterEvent = () => {
    if (left-- > 0 && world.snapshots.below(3) === 0) world.snapshots.mutate(world.snapshots.below(7))
  }
}

describe('a backup of a cluster', () => {
  it.each(SEEDS)(
    'saves a consistent state of each partition despite concurrent writes (seed %i)',
    async (seed) => {
      const world = new BackupWorld(seed)
      keepChanging(world)
      const manifest = await world.create()
      world.time.afterEvent = undefined
      const found = await world.read()
      expect([...found.keys()].sort()).toEqual([0, 1, 2, 3, 4, 5, 6])
      for (const [partition, content] of found) expect(content).toEqual(world.snapshots.sealed.get(partition))
      expect(manifest.nodes).toEqual(['a', 'b', 'c'])
      const { isGood, entries } = await world.verify()
      expect([isGood, entries]).toEqual([true, manifest.entries])
      expect(await states(world)).toEqual({ one: 'complete' })
    },
  )

  it('reports its progress', async () => {
    const world = new BackupWorld(3)
    const seen: number[] = []
    await world.create(
      { bytesPerSecond: 50_000 },
      { onProgress: ({ partitionsDone }) => seen.push(partitionsDone) },
    )
    expect(seen.length).toBeGreaterThan(5)
    expect(seen).toEqual([...seen].sort((a, b) => a - b))
  })

  it('continues when a node dies and another node takes over its partitions', async () => {
    const world = new BackupWorld(11)
    const run = world.begin({ bytesPerSecond: 100_000 })
    await world.time.advance(700)
    world.kill('b', 'c')
    const manifest = await world.time.until(run, 3_600_000)
    expect(manifest.nodes).toEqual(['a', 'c'])
    expect((await world.verify()).isGood).toBe(true)
  })

  it('fails with DATA_LOSS if a partition loses its data before being saved', async () => {
    const world = new BackupWorld(11)
    const { clusterId } = await world.create({ name: 'earlier' })
    const run = world.begin({ bytesPerSecond: 100_000 })
    await world.time.advance(700)
    world.kill('b', 'c')
    world.recoveredAt[1] = world.snapshots.epoch
    const loss = expect.stringContaining('1 of 7 partitions lost')
    await expect(world.time.until(run, 3_600_000)).rejects.toMatchObject({ code: 'DATA_LOSS', message: loss })
    await expect(world.create({ resume: true })).rejects.toMatchObject({ code: 'DATA_LOSS' })
    expect(await world.verify()).toMatchObject({ isGood: false, partitions: 7, problems: [loss] })
    expect(await pruneBackups(world.store, clusterId, { keep: 1 }, world.time)).toEqual([])
    await world.create({ name: 'later' })
    expect(await states(world)).toEqual({ earlier: 'complete', one: 'partial', later: 'complete' })
  })

  it('waits for a node that restarts', async () => {
    const world = new BackupWorld(12)
    const run = world.begin({ bytesPerSecond: 100_000 })
    await world.time.advance(700)
    world.kill('b')
    await world.time.advance(15_000)
    world.start('b')
    await world.time.until(run, 3_600_000)
    expect((await world.verify()).isGood).toBe(true)
  })

  it('accepts no data from a former primary that was replaced before the backup began', async () => {
    const world = new BackupWorld(13, sized({ keys: 10, largePerMille: 0 }, {}))
    const { snapshots } = world
    const run = world.begin({ bytesPerSecond: 100_000 })
    // Once the backup has begun, the nodes save their partitions under the previous epoch, like a former primary that
    // has not learned the new epoch.
    while (!world.store.objects.has('one/begun.json')) await world.time.advance(1)
    const begun = snapshots.epoch
    snapshots.epoch = begun - 1
    await world.time.advance(sized(10_000, 60_000))
    expect(await states(world)).toEqual({ one: 'incomplete' })
    snapshots.epoch = begun
    const manifest = await world.time.until(run, 3_600_000)
    expect(manifest.entries).toBeGreaterThan(0)
    expect((await world.verify()).isGood).toBe(true)
  })

  it('an isolated node refuses to start a backup, because it may not know the current primaries', async () => {
    const world = new BackupWorld(15)
    world.isCutOff = true
    await expect(world.create()).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(world.store.objects.size).toBe(0)
  })

  it('can be resumed by a second run after the first run was aborted', async () => {
    const world = new BackupWorld(14)
    const stop = new AbortController()
    const run = world.begin({ bytesPerSecond: 60_000 }, { signal: stop.signal })
    run.catch(() => {})
    for (
      let i = 0;
      i < 200 &&
      ![...world.store.objects.keys()].some((name) => name.endsWith('.json') && name.includes('/parts/'));
      i++
    )
      await world.time.advance(200)
    stop.abort()
    await expect(world.time.until(run, 60_000)).rejects.toMatchObject({ code: 'ABORTED' })
    expect(await states(world)).toEqual({ one: 'incomplete' })
    const before = [...world.store.objects.keys()].filter((name) => name.endsWith('.data'))
    await expect(world.create()).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringMatching(/--resume/),
    })
    const manifest = await world.create({ resume: true })
    const used = manifest.parts.map(({ name }) => `one/parts/${name}.data`)
    expect(used).toEqual(expect.arrayContaining(before))
    expect((await world.verify()).isGood).toBe(true)
    // Resuming a complete backup changes nothing.
    expect(await world.create({ resume: true })).toEqual(manifest)
    await expect(world.create()).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringMatching(/already/),
    })
  })

  it.each(
    sized(
      [0, 4, 9],
      Array.from({ length: 14 }, (_, i) => i),
    ),
  )('is never falsely listed as complete when all nodes crash at step %i', async (step) => {
    const world = new BackupWorld(20 + step)
    let steps = 0
    const ended = new CacheError('ABORTED', 'the machine is gone')
    world.store.failing = (what) => (what === 'put' && steps++ >= 2 * step ? ended : undefined)
    const run = world.begin({ bytesPerSecond: 400_000 })
    run.catch(() => {})
    await world.time.advance(20_000)
    for (const node of world.nodes) world.kill(node)
    world.store.failing = () => undefined
    const found = await states(world)
    if (found['one'] === 'complete') expect((await world.verify()).isGood).toBe(true)
    for (const node of world.nodes) world.start(node)
    await world.time.advance(200_000)
    await world.create({ resume: true })
    expect((await world.verify()).isGood).toBe(true)
  })

  it('fails with "made no progress" when the backup location hangs', async () => {
    const world = new BackupWorld(40)
    world.store.failing = (what, name) => (what === 'put' && name.endsWith('.data') ? 'hang' : undefined)
    const begunMs = world.snapshots.host.monotonicMs()
    await expect(world.create()).rejects.toMatchObject({
      code: 'UNAVAILABLE',
      message: expect.stringContaining('made no progress'),
    })
    expect(world.snapshots.host.monotonicMs() - begunMs).toBeLessThan(5 * STALL_MS)
    // No node is still working on the failed backup, so it can be resumed.
    world.store.failing = () => undefined
    await world.create({ resume: true })
    expect((await world.verify()).isGood).toBe(true)
  })

  it('fails at once on an error that retrying cannot fix', async () => {
    const world = new BackupWorld(41)
    const denied = new CacheError('PERMISSION_DENIED', 'the credentials are refused')
    world.store.failing = (what, name) => (what === 'put' && name.endsWith('.data') ? denied : undefined)
    await expect(world.create()).rejects.toMatchObject({
      code: 'PERMISSION_DENIED',
      message: expect.stringMatching(/^[abc]: the credentials are refused/),
    })
  })

  it('reports a configuration error if the nodes write to different folders', async () => {
    const world = new BackupWorld(42)
    world.ownStores.set('b', new MemoryStore())
    await expect(world.create()).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('all nodes must share the backup location'),
    })
    expect(await states(world)).toEqual({ one: 'incomplete' })
  })

  it.each(['', '.x', 'a/b', '../x', 'x'.repeat(65)])('refuses the name %j', async (name) => {
    const world = new BackupWorld(43)
    await expect(world.create({ name })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(world.store.objects.size).toBe(0)
  })
})

describe('damage to a backup', () => {
  it.each(SEEDS)('is detected when a single bit is flipped (seed %i)', async (seed) => {
    const world = new BackupWorld(50 + seed)
    const manifest = await world.create()
    const names = [...world.store.objects.keys()]
    const used = names.filter(
      (name) =>
        !name.endsWith('begun.json') &&
        (!name.includes('/parts/') || manifest.parts.some((part) => name.includes(part.name))),
    )
    for (let i = 0; i < 12; i++) {
      const name = used[world.snapshots.below(used.length)] as string
      const at = world.snapshots.below((world.store.objects.get(name) as Uint8Array).length)
      world.store.damage(name, at)
      if (name.endsWith('manifest.json')) {
        expect(await states(world)).toEqual({ one: 'unusable' })
      } else {
        const { isGood, problems } = await world.verify()
        // After the last partition, a data file holds a summary of its content. Verification never reads this summary,
        // so damage to the summary is not detected.
        const isRead = name.endsWith('.json') || at < endOfLastPartition(world, name)
        expect([isGood, name, at]).toEqual([!isRead, name, at])
        if (isRead) expect(problems[0]).toContain(name.replace(/\.(data|json)$/, ''))
      }
      world.store.damage(name, at)
    }
    expect((await world.verify()).isGood).toBe(true)
  })

  it('is detected when a data file is truncated or missing', async () => {
    const world = new BackupWorld(60)
    const { parts } = await world.create()
    const name = `one/parts/${parts[0]?.name}.data`
    const whole = world.store.objects.get(name) as Uint8Array
    world.store.objects.set(name, whole.subarray(0, whole.length - 1))
    expect(await world.verify()).toMatchObject({ isGood: false, problemCount: 1 })
    world.store.objects.delete(name)
    expect((await world.verify()).problems[0]).toContain('missing')
  })
})

/** Returns the offset at which the last partition ends in the data file `name`. */
function endOfLastPartition(world: BackupWorld, name: string): number {
  const json = Buffer.from(world.store.objects.get(name.replace('.data', '.json')) as Uint8Array).toString()
  const { partitions } = JSON.parse(json.slice(9)) as { partitions: { offsets: number[] }[] }
  return partitions.at(-1)?.offsets[3] as number
}
