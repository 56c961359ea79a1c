import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { beforeAll, describe, expect, it } from 'vitest'
import { LevelStore } from '../../../../src/adapters/level/level-store.ts'
import { changesBehindHole } from '../../../../src/adapters/level/log-salvage.ts'
import { folderForSuite } from '../../../support/runner/temporary-folder.ts'

const BATCHES = 60
const text = (value: Uint8Array | undefined): string | undefined => value && new TextDecoder().decode(value)

/** Returns the value of batch `i`. Every tenth value is longer than a block of the LevelDB log. */
function textOf(i: number): string {
  return `${i}:`.padEnd(i % 10 === 0 ? 70_000 : 900, 'x')
}

describe('a LevelDB log with a hole (missing bytes in the middle)', () => {
  const folder = folderForSuite()
  let logName: string
  let log: Buffer

  beforeAll(async () => {
    const db = new Level(join(folder, 'live'))
    for (let i = 1; i <= BATCHES; i++)
      await db.batch([
        { type: 'put', key: 'k', value: textOf(i) },
        i % 2 === 0 ? { type: 'put', key: 'even', value: `${i}` } : { type: 'del', key: 'even' },
      ])
    // Copies the database while it is open, to get the files that a killed process would leave.
    cpSync(join(folder, 'live'), join(folder, 'killed'), { recursive: true })
    await db.close()
    logName = readdirSync(join(folder, 'killed')).find((name) => name.endsWith('.log')) as string
    log = readFileSync(join(folder, 'killed', logName))
  })

  /**
   * Returns the path of a copy of the database whose log lacks `bytes` bytes at offset `at`, as after a partial write.
   */
  function withHole(name: string, at: number, bytes: number): string {
    const copy = join(folder, name)
    cpSync(join(folder, 'killed'), copy, { recursive: true })
    writeFileSync(join(copy, logName), Buffer.concat([log.subarray(0, at), log.subarray(at + bytes)]))
    return copy
  }

  it('recovery restores the last value of each key, wherever the hole is', async () => {
    for (let i = 1; i <= 8; i++) {
      const copy = withHole(`hole-${i}`, Math.floor((log.length * i) / 10) + i, 100 + 211 * i)
      const alone = `${copy}-alone`
      cpSync(copy, alone, { recursive: true })
      const level = new Level(alone)
      expect(await level.get('k')).not.toBe(textOf(BATCHES))
      await level.close()
      for (let times = 0; times < 2; times++) {
        const store = await LevelStore.open(copy)
        expect(text(await store.get('k'))).toBe(textOf(BATCHES))
        expect(text(await store.get('even'))).toBe(`${BATCHES}`)
        await store.close()
      }
      expect(readdirSync(copy).filter((name) => name.endsWith('.holed'))).toEqual([])
    }
  })

  it('the next process completes a recovery that a crash interrupted', async () => {
    const copy = withHole('interrupted', Math.floor(log.length / 2), 500)
    // Simulates an interrupted recovery. The log was saved as a `.holed` file and LevelDB has opened the database, but
    // the records that LevelDB dropped have not been written again.
    cpSync(join(copy, logName), join(copy, logName.replace('.log', '.holed')))
    const level = new Level(copy)
    await level.open()
    await level.close()
    const store = await LevelStore.open(copy)
    expect(text(await store.get('k'))).toBe(textOf(BATCHES))
    await store.close()
  })

  it('changesBehindHole finds no hole in an intact or merely truncated log', () => {
    expect(changesBehindHole(log)).toBeUndefined()
    for (const cut of [1, 5, 900, 40_000, 100_001])
      expect(changesBehindHole(log.subarray(0, -cut))).toBeUndefined()
    expect(changesBehindHole(new Uint8Array(0))).toBeUndefined()
    expect(changesBehindHole(new Uint8Array(100_000))).toBeUndefined()
  })
})
