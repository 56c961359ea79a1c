/**
 * Tests which parts of a backup folder survive a crash. POSIX guarantees only synced file content, and the directory
 * entries that existed when their folder was synced. Real file systems often keep more, which would hide a missing
 * sync, so these tests model a file system that keeps only the minimum.
 */

import { fstatSync, mkdirSync, readdirSync, statSync } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { FolderFiles } from '../../../../src/adapters/backup/folder-files.ts'
import { folderForTest } from '../../../support/runner/temporary-folder.ts'

/** Maps each folder to the entries that it had when it was last synced. */
const synced = new Map<string, readonly string[]>()
let top: string

function folders(): string[] {
  const below = readdirSync(top, { recursive: true, encoding: 'utf8' }).map((name) => join(top, name))
  return [top, ...below.filter((path) => statSync(path).isDirectory())]
}

beforeEach(async () => {
  top = folderForTest()
  const handle = await open(top)
  const handles = Object.getPrototypeOf(handle) as FileHandle
  await handle.close()
  const { sync } = handles
  vi.spyOn(handles, 'sync').mockImplementation(async function (this: FileHandle) {
    await sync.call(this)
    const { ino } = fstatSync(this.fd)
    for (const folder of folders()) if (statSync(folder).ino === ino) synced.set(folder, readdirSync(folder))
  })
})
afterEach(() => {
  vi.restoreAllMocks()
  synced.clear()
})

function outlivesCrash(path: string): boolean {
  if (path === top) return true
  const folder = dirname(path)
  return synced.get(folder)?.includes(path.slice(folder.length + 1)) === true && outlivesCrash(folder)
}

async function put(files: FolderFiles, name: string): Promise<void> {
  await files.create(1)
  await files.write(1, 0, [Buffer.from('content')])
  await files.finish(1, name)
}

it('a stored object and every folder created for it survive a crash', async () => {
  const root = join(top, 'a', 'b')
  const files = new FolderFiles(root)
  await files.prepare()
  expect(outlivesCrash(root)).toBe(true)
  await put(files, 'day/parts/x')
  expect(outlivesCrash(join(root, 'day', 'parts', 'x'))).toBe(true)
})

it('a stored object survives a crash even if another process created its folders without syncing them', async () => {
  const files = new FolderFiles(top)
  await files.prepare()
  mkdirSync(join(top, 'day', 'parts'), { recursive: true })
  await put(files, 'day/parts/x')
  expect(outlivesCrash(join(top, 'day', 'parts', 'x'))).toBe(true)
})
