import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { beforeAll, describe, expect, it } from 'vitest'
import { LevelStore } from '../../../../src/adapters/level/level-store.ts'
import { changesBehindHole } from '../../../../src/adapters/level/log-salvage.ts'
import { folderForSuite } from '../../../support/temporary-folder.ts'

const BATCHES = 60
const text = (value: Uint8Array | undefined): string | undefined => value && new TextDecoder().decode(value)

/** Longer than a block of the log now and then. */
function textOf(i: number): string {
  return `${i}:`.padEnd(i % 10 === 0 ? 70_000 : 900, 'x')
}

describe('a log with a hole', () => {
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
    // As a process leaves it that is killed.
    cpSync(join(folder, 'live'), join(folder, 'killed'), { recursive: true })
    await db.close()
    logName = readdirSync(join(folder, 'killed')).find((name) => name.endsWith('.log')) as string
    log = readFileSync(join(folder, 'killed', logName))
  })

  /** The database as it is when a write put only a part of its bytes into the log. */
  function withHole(name: string, at: number, bytes: number): string {
    const copy = join(folder, name)
    cpSync(join(folder, 'killed'), copy, { recursive: true })
    writeFileSync(join(copy, logName), Buffer.concat([log.subarray(0, at), log.subarray(at + bytes)]))
    return copy
  }

  it('gives the last value of each key, wherever the hole is', async () => {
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

  it('is not opened half: a process that dies meanwhile leaves it to the next', async () => {
    const copy = withHole('interrupted', Math.floor(log.length / 2), 500)
    // The log has its second name, LevelDB opened the database, and what it dropped was not written again.
    cpSync(join(copy, logName), join(copy, logName.replace('.log', '.holed')))
    const level = new Level(copy)
    await level.open()
    await level.close()
    const store = await LevelStore.open(copy)
    expect(text(await store.get('k'))).toBe(textOf(BATCHES))
    await store.close()
  })

  it('is told from a whole one, and from one that only ends too early', () => {
    expect(changesBehindHole(log)).toBeUndefined()
    for (const cut of [1, 5, 900, 40_000, 100_001])
      expect(changesBehindHole(log.subarray(0, -cut))).toBeUndefined()
    expect(changesBehindHole(new Uint8Array(0))).toBeUndefined()
    expect(changesBehindHole(new Uint8Array(100_000))).toBeUndefined()
  })
})
