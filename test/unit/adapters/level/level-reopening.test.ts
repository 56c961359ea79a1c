/**
 * Tests the snapshot store on a file system that is temporarily full. The next process must find every write that was
 * reported as successful.
 */

import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { beforeEach, describe, expect, it, type TestContext } from 'vitest'
import { LevelSnapshotStore } from '../../../../src/adapters/level/level-snapshot-store.ts'
import { SmallDisk } from '../../../harness/cluster/small-disk.ts'
import { folderForTest } from '../../../support/runner/temporary-folder.ts'

const MIB = 24
const value = new Uint8Array(3000).fill(7)
const keyOf = (i: number): string => `k${String(i).padStart(5, '0')}`

describe('on a disk that was full', () => {
  let folder: string
  beforeEach(() => {
    folder = folderForTest()
  })

  async function withDisk({ skip }: TestContext, work: (disk: SmallDisk) => Promise<void>): Promise<void> {
    const problem = SmallDisk.problem()
    if (problem !== undefined) skip(problem)
    const disk = await SmallDisk.mount(join(folder, 'disk'), MIB)
    try {
      await work(disk)
    } finally {
      await disk[Symbol.asyncDispose]()
    }
  }

  /**
   * Returns the keys that LevelDB would find if the process were killed now, by opening a copy of the data directory.
   */
  async function keysAfterKill(dataDir: string): Promise<Set<string>> {
    const copy = join(folder, 'copy')
    cpSync(dataDir, copy, { recursive: true })
    const level = new Level(copy)
    const keys = await level.keys().all()
    await level.close()
    return new Set(keys)
  }

  it('every concurrent snapshot write that reports success survives a crash of the process', (context) =>
    withDisk(context, async (disk) => {
      const store = await LevelSnapshotStore.open(disk.dataDir)
      const written: string[] = []
      let failed = 0
      const write = (i: number): Promise<void> =>
        store.write([{ key: keyOf(i), value }], { sync: i % 5 === 0 }).then(
          () => void written.push(keyOf(i)),
          () => void failed++,
        )
      for (let round = 0; round < 12; round++) {
        if (round % 4 === 1) await disk.fill()
        if (round % 4 === 3) disk.free()
        await Promise.all(Array.from({ length: 20 }, (_, i) => write(round * 20 + i)))
      }
      await store.write([{ key: 'last', value }], { sync: true })
      expect(failed).toBeGreaterThan(0)
      const found = await keysAfterKill(disk.dataDir)
      expect(written.filter((key) => !found.has(key))).toEqual([])
      await store.close()
    }))

  it('a snapshot reader continues at its position after the database was reopened', (context) =>
    withDisk(context, async (disk) => {
      const store = await LevelSnapshotStore.open(disk.dataDir)
      const keys = Array.from({ length: 1000 }, (_, i) => keyOf(i))
      await store.write(
        keys.map((key) => ({ key, value })),
        { sync: true },
      )
      const seen: string[] = []
      for await (const [key] of store.read('k', 'l')) {
        seen.push(key)
        if (seen.length !== 10) continue
        await disk.fill()
        await expect(store.write([{ key: 'a', value }], { sync: true })).rejects.toThrow(/free some space/)
        disk.free()
        await store.write([{ key: 'a', value }], { sync: true })
      }
      expect(seen).toEqual(keys)
      await store.clear('k', 'l')
      expect(await store.firstKey('', '~')).toBe('a')
      await store.close()
    }))
})
