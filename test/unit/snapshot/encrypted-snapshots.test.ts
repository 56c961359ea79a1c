/** Tests the snapshots and backups of nodes that have encryption keys. */

import { expect, it } from 'vitest'
import { partitionKey } from '../../../src/snapshot/layout.ts'
import { simulatedSnapshotStore } from '../../../src/testing/simulated-snapshot-store.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { BackupWorld } from '../../support/backup/backup-world.ts'
import { compressionWith } from '../../support/clients/encryption-keys.ts'
import { SnapshotWorld } from '../../support/snapshots/snapshot-world.ts'

const OPTIONS = { partitions: [0, 1], keys: 50, valueBytesMax: 2000, largePerMille: 50 }

function changed(seed: number): SnapshotWorld {
  const world = new SnapshotWorld(seed, OPTIONS)
  for (let i = 0; i < 300; i++) world.mutate(i % 2)
  return world
}

it('an encrypted snapshot can be read with its key, even after a key rotation', async () => {
  const world = changed(1)
  const first = await world.open(await compressionWith(['k1'], world.time))
  const { id } = await world.create(first)
  const sealed = new Map(world.sealed)
  for (let i = 0; i < 50; i++) world.mutate(i % 2)
  expect((await world.create(first)).kind).toBe('incremental')

  const rotated = await world.open(await compressionWith(['k2', 'k1'], world.time))
  for (const partition of [0, 1])
    expect((await world.read(rotated, id, partition)).content).toEqual(sealed.get(partition))
  const later = await world.create(rotated)
  expect(later).toMatchObject({ kind: 'full', sealedWith: { key: 'k2' } })
  expect((await world.time.until(rotated.verify(later.id))).problems).toEqual([])
  expect((await world.read(rotated, later.id, 1)).content).toEqual(world.sealed.get(1))
})

it('an encrypted snapshot is kept but listed as unusable while its encryption key is missing', async () => {
  const world = changed(2)
  const { id } = await world.create(await world.open(await compressionWith(['k1'], world.time)))
  for (const compression of [undefined, await compressionWith(['k2'], world.time)]) {
    const library = await world.open(compression)
    expect(library.list()).toEqual([])
    expect(library.unusable()).toMatchObject([{ id, error: { code: 'CONFIGURATION' } }])
    expect(() => library.show(id)).toThrow(/is encrypted with the key k1, which is missing/)
  }
  expect((await world.open(await compressionWith(['k1'], world.time))).list()).toHaveLength(1)
})

it('the first encrypted snapshot is a full snapshot, and does not build on an unencrypted snapshot', async () => {
  const world = changed(3)
  const clear = await world.create(await world.open())
  const library = await world.open(await compressionWith(['k1'], world.time))
  expect(library.list().map(({ id }) => id)).toEqual([clear.id])
  expect((await world.create(library)).kind).toBe('full')
})

it('overwriting one encrypted snapshot record with another causes DATA_LOSS', async () => {
  const world = changed(4)
  const compression = await compressionWith(['k1'], world.time)
  const { id } = await world.create(await world.open(compression))
  const store = simulatedSnapshotStore(world.disk)
  const other = await world.time.until(store.get(partitionKey(id, 1)))
  const change = { key: partitionKey(id, 0), value: other }
  await world.time.until(store.write([change], { sync: true }))
  const read = world.read(await world.open(compression), id, 0)
  await expect(read).rejects.toMatchObject({ code: 'DATA_LOSS' })
})

it('an encrypted backup can be read only with its key', async () => {
  const time = new VirtualTime()
  const world = new BackupWorld(1, {}, await compressionWith(['k1'], time))
  const manifest = await world.create()
  expect(manifest).toMatchObject({ format: 6, sealedWith: [{ key: 'k1' }] })
  for (const [partition, content] of await world.read())
    expect(content).toEqual(world.snapshots.sealed.get(partition))
  expect((await world.verify()).isGood).toBe(true)
  world.compression = await compressionWith(['k2'], time)
  await expect(world.read()).rejects.toThrow(/the backup one is encrypted with the key k1/)
})
