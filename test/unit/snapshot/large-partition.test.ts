/** Tests the preparation and filtering that happen when a partition is read from a snapshot. */

import { expect, it, vi } from 'vitest'
import { Pace } from '../../../src/snapshot/pace.ts'
import { TermTable } from '../../../src/snapshot/term-table.ts'
import { SnapshotWorld } from '../../support/snapshots/snapshot-world.ts'

async function newWorld() {
  const world = new SnapshotWorld(9, { partitions: [0], keys: 200, valueBytesMax: 10 })
  world.fill()
  return { world, library: await world.open() }
}

it('the snapshot reader yields to the event loop between allocating and filling its `TermTable`', async () => {
  const { world, library } = await newWorld()
  const { id } = await world.create(library)
  const over = vi.spyOn(Pace.prototype, 'over', 'get').mockReturnValue(true)
  const [turn, add] = [vi.spyOn(Pace.prototype, 'turn'), vi.spyOn(TermTable.prototype, 'add')]
  const clear = vi.spyOn(TermTable.prototype, 'clear')
  await world.read(library, id, 0)
  expect(clear).toHaveBeenCalledWith(200)
  expect(turn.mock.invocationCallOrder[0]).toBeLessThan(add.mock.invocationCallOrder[0] as number)
  for (const spy of [over, turn, add, clear]) spy.mockRestore()
})

it('the snapshot reader skips the entries that an unfinished `clear` was about to remove', async () => {
  const { world, library } = await newWorld()
  const clear = { regionId: 1, prefix: new Uint8Array(0), sequence: world.next(0) }
  const hidden = world.engine.clears.begin(0, clear)
  const { id } = await world.create(library)
  const { read } = await world.read(library, id, 0, { nowMs: 2 })
  expect(hidden).toBeGreaterThan(0)
  expect(read).toMatchObject({ entries: 200 - hidden, expired: hidden })
})
