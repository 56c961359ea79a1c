/** Tests `DirectoryStore`, which stores backups in a folder. */

import { spawnSync } from 'node:child_process'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeEach, describe, expect, it } from 'vitest'
import { DirectoryStore } from '../../src/adapters/backup/directory-store.ts'
import { FolderWorker } from '../../src/adapters/backup/folder-worker.ts'
import { backupStoreContract, randomChunks, whole } from './backup-store.contract.ts'

const folder = mkdtempSync(join(tmpdir(), 'ringcache-backup-'))
/** All tests share one worker process, because the worker starts slowly from TypeScript sources. */
const worker = new FolderWorker(folder)
beforeEach(() => {
  mkdirSync(folder, { recursive: true })
})
afterEach(() => {
  rmSync(folder, { recursive: true, force: true })
})
afterAll(() => worker.close())

const open = (): Promise<DirectoryStore> => DirectoryStore.open({ path: folder, worker })

describe('a backup folder', () => {
  backupStoreContract(open)

  it('is created if it does not exist', async () => {
    const store = await DirectoryStore.open({ path: join(folder, 'a', 'b') })
    await store.put('x', randomChunks(10))
    await store.close()
    expect(existsSync(join(folder, 'a', 'b', 'x'))).toBe(true)
  })

  it('never lists a partly written object', async () => {
    const store = await open()
    const seen: string[][] = []
    const content = async function* (): AsyncIterable<Uint8Array> {
      for await (const piece of randomChunks(2_000_000)) {
        yield piece
        const now: string[] = []
        for await (const { name } of store.list('')) now.push(name)
        seen.push(now)
      }
    }
    await store.put('x', content())
    expect(seen.flat()).toEqual([])
    expect(await whole(store.get('x'))).toHaveLength(2_000_000)
    expect(readdirSync(join(folder, '.partial'))).toEqual([])
  })

  it('removes partial files that a crash left behind once they are a day old', async () => {
    mkdirSync(join(folder, '.partial'))
    for (const name of ['old', 'new']) writeFileSync(join(folder, '.partial', name), 'x')
    const before = new Date(Date.now() - 25 * 3_600_000)
    utimesSync(join(folder, '.partial', 'old'), before, before)
    await open()
    expect(readdirSync(join(folder, '.partial'))).toEqual(['new'])
  })

  it('loses no object that is stored while other objects in the same subfolder are removed', async () => {
    const [one, other] = [await open(), await open()]
    for (let round = 0; round < 60; round++) {
      await one.put(`a/b/old-${round}`, randomChunks(10))
      await Promise.all([one.delete([`a/b/old-${round}`]), other.put(`a/b/new-${round}`, randomChunks(10))])
      expect(await whole(other.get(`a/b/new-${round}`))).toHaveLength(10)
      await other.delete([`a/b/new-${round}`])
    }
    expect(existsSync(join(folder, 'a'))).toBe(false)
  })

  it('reports a configuration error if its path is not a folder', async () => {
    writeFileSync(join(folder, 'file'), 'x')
    await expect(DirectoryStore.open({ path: join(folder, 'file') })).rejects.toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('is not a folder'),
    })
  })

  it.skipIf(process.getuid?.() === 0 || process.platform === 'win32')(
    'reports PERMISSION_DENIED if it is not writable',
    async () => {
      chmodSync(folder, 0o500)
      await expect(open()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    },
  )

  it('reports a full disk, and keeps its existing objects', async ({ skip }) => {
    const mount = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=1m', 'tmpfs', folder])
    if (mount.status !== 0) skip('only root may mount a small disk')
    try {
      const store = await open()
      await store.put('before', randomChunks(300_000))
      await expect(store.put('large', randomChunks(2_000_000))).rejects.toMatchObject({
        code: 'OVERLOADED',
        message: expect.stringContaining('disk is full'),
      })
      expect(await whole(store.get('before'))).toHaveLength(300_000)
      expect(existsSync(join(folder, 'large'))).toBe(false)
      await store.put('after', randomChunks(300_000))
    } finally {
      spawnSync('umount', [folder])
    }
  })
})
