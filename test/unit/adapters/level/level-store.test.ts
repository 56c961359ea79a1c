import { chmodSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { openError } from '../../../../src/adapters/level/level-errors.ts'
import { LevelStore } from '../../../../src/adapters/level/level-store.ts'
import { folderForTest } from '../../../support/runner/temporary-folder.ts'

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)

describe('LevelStore', () => {
  let folder: string
  beforeEach(() => {
    folder = folderForTest()
  })

  it('keeps writes and removals after reopening, and lists entries in key order', async () => {
    const store = await LevelStore.open(join(folder, 'deep/er'))
    await store.write(
      [
        { key: 'a/2', value: bytes('two') },
        { key: 'a/1', value: bytes('one') },
        { key: 'b', value: bytes('other') },
      ],
      { sync: true },
    )
    await store.write([{ key: 'a/2', value: undefined }], { sync: false })
    await store.close()
    const again = await LevelStore.open(join(folder, 'deep/er'))
    expect(await again.get('a/1')).toEqual(bytes('one'))
    expect(await again.get('a/2')).toBeUndefined()
    expect(await again.entries('a/')).toEqual([['a/1', bytes('one')]])
    await again.close()
  })

  it('reports that another store has the folder open', async () => {
    const store = await LevelStore.open(folder)
    await expect(LevelStore.open(folder)).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('is used by another process'),
    })
    await store.close()
  })

  it('reports that the path is a file instead of a folder', async () => {
    writeFileSync(join(folder, 'file'), '')
    await expect(LevelStore.open(join(folder, 'file'))).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('is not a folder'),
    })
  })

  it.skipIf(process.getuid?.() === 0 || process.platform === 'win32')(
    'reports that the folder is read-only',
    async () => {
      chmodSync(folder, 0o500)
      await expect(LevelStore.open(folder)).rejects.toMatchObject({
        code: 'CONFIGURATION',
        message: expect.stringContaining("can't be written"),
      })
      chmodSync(folder, 0o700)
    },
  )

  it('reports a damaged database', async () => {
    const store = await LevelStore.open(folder)
    await store.write([{ key: 'a', value: bytes('one') }], { sync: true })
    await store.close()
    for (const name of readdirSync(folder)) {
      if (name === 'CURRENT' || name.startsWith('MANIFEST')) writeFileSync(join(folder, name), 'nonsense')
    }
    await expect(LevelStore.open(folder)).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringMatching(/is damaged/),
    })
  })
})

it.each(['current', 'checksums', 'corruption', 'read-only'])(
  'the folder name %s does not change the advice',
  (name) => {
    const place = { what: 'data directory', folder: name, option: 'dataDir', ifDamaged: 'move it away' }
    const error = new Error(`IO error: /srv/${name}/000003.log: File too large`)
    expect(openError(error, place).message).toMatch(/can't be opened: .*File too large/)
  },
)
