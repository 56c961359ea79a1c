/**
 * The file operations of a backup folder, which run in a child process (folder-program.ts). Each request from the node
 * calls one method.
 *
 * An object is written to a temporary file, synced and renamed, and its parent folders are synced up to the backup
 * folder. After a crash, the object therefore exists completely or not at all. Unfinished files stay in `.partial` and
 * are deleted after a day.
 */

import { randomUUID } from 'node:crypto'
import { constants } from 'node:fs'
import { access, type FileHandle, mkdir, open, readdir, rename, rm, rmdir, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { makeFolder, syncFolders } from '../files/synced-folder.ts'

const PARTIAL = '.partial'
const MOVES_MAX = 5
const PARTIAL_KEPT_MS = 24 * 3_600_000

interface OpenFile {
  readonly handle: FileHandle
  /** The temporary path of a file that is being written. */
  readonly partial: string | undefined
}

export class FolderFiles {
  readonly #root: string
  /** The open files, keyed by the file number that the caller has chosen. */
  readonly #files = new Map<number, OpenFile>()

  /** @param root the absolute path of the backup folder */
  constructor(root: string) {
    this.#root = root
  }

  /** Creates the folder if necessary, and deletes old unfinished files. */
  async prepare(): Promise<void> {
    const partial = join(this.#root, PARTIAL)
    await makeFolder(partial).catch(async (error: unknown) => {
      // A recursive `mkdir` reports a read-only file system as a missing folder. Retry without recursion to get the
      // real cause.
      if (codeOf(error) === 'ENOENT') await mkdir(await highestMissing(partial))
      throw error
    })
    await access(this.#root, constants.W_OK)
    for (const name of await readdir(partial)) {
      const file = join(partial, name)
      const found = await statOf(file)
      if (found !== undefined && Date.now() - found.mtimeMs > PARTIAL_KEPT_MS) await rm(file, { force: true })
    }
  }

  async create(file: number): Promise<void> {
    const partial = join(this.#root, PARTIAL, randomUUID())
    this.#files.set(file, { handle: await open(partial, 'wx'), partial })
  }

  async write(file: number, at: number, pieces: readonly Uint8Array[]): Promise<void> {
    const { handle } = this.#fileOf(file)
    let end = at
    for (let left = pieces; left.length > 0;) {
      const { bytesWritten } = await handle.writev(left, end)
      end += bytesWritten
      left = skipBytes(left, bytesWritten)
    }
  }

  /** Completes an object: syncs and closes the temporary file, and renames the file to `name`. */
  async finish(file: number, name: string): Promise<void> {
    const { handle, partial = '' } = this.#fileOf(file)
    await handle.sync()
    await handle.close()
    const place = this.#placeOf(name)
    await moveTo(place, partial)
    // Sync all parent folders, because another process may have created a folder and not synced it yet.
    await syncFolders(dirname(place), this.#root)
    this.#files.delete(file)
  }

  async open(file: number, name: string): Promise<void> {
    this.#files.set(file, { handle: await open(this.#placeOf(name), 'r'), partial: undefined })
  }

  /** Returns fewer than `length` bytes only at the end of the object. */
  async read(file: number, at: number, length: number): Promise<Uint8Array> {
    const { handle } = this.#fileOf(file)
    const piece = Buffer.allocUnsafe(length)
    let filled = 0
    while (filled < length) {
      const { bytesRead } = await handle.read(piece, filled, length - filled, at + filled)
      if (bytesRead === 0) break
      filled += bytesRead
    }
    return piece.subarray(0, filled)
  }

  /** Closes the file. A file that was written and not finished is deleted. */
  async close(file: number): Promise<void> {
    const found = this.#files.get(file)
    if (found === undefined) return
    this.#files.delete(file)
    await found.handle.close()
    if (found.partial !== undefined) await rm(found.partial, { force: true })
  }

  /** Returns the names of a folder's entries, and whether each entry is itself a folder. */
  async entries(folder: string): Promise<(readonly [name: string, isFolder: boolean])[]> {
    try {
      const entries = await readdir(join(this.#root, folder), { withFileTypes: true })
      return entries.map((entry) => [entry.name, entry.isDirectory()] as const)
    } catch (error) {
      if (codeOf(error) === 'ENOENT') return []
      throw error
    }
  }

  /** Returns the size and modification time of each object, or null for an object that no longer exists. */
  async sizes(names: readonly string[]): Promise<(readonly [bytes: number, modifiedMs: number] | null)[]> {
    const found = await Promise.all(names.map((name) => statOf(join(this.#root, name))))
    return found.map((one) => (one === undefined ? null : [one.size, one.mtimeMs]))
  }

  async remove(name: string): Promise<void> {
    await rm(this.#placeOf(name), { force: true })
  }

  /** Deletes the folders that became empty. */
  async removeEmpty(names: readonly string[]): Promise<void> {
    const folders = new Set(names.map((name) => dirname(name)).filter((folder) => folder !== '.'))
    for (const folder of folders) {
      for (let at = folder; at !== '.'; at = dirname(at)) {
        // `rmdir` is safe here: it fails if the folder is not empty, even if another process has only just added a
        // file.
        const isGone = await rmdir(join(this.#root, at)).then(
          () => true,
          () => false,
        )
        if (!isGone) break
      }
    }
  }

  #placeOf(name: string): string {
    return join(this.#root, ...name.split('/'))
  }

  #fileOf(file: number): OpenFile {
    const found = this.#files.get(file)
    if (found === undefined) throw new Error(`file ${file} is not open`)
    return found
  }
}

/**
 * Moves the file `partial` to `place`, creating the target folder. The move is retried, because another process may
 * delete the still empty folder before the rename.
 */
async function moveTo(place: string, partial: string): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      await mkdir(dirname(place), { recursive: true })
      return await rename(partial, place)
    } catch (error) {
      if (codeOf(error) !== 'ENOENT' || attempt === MOVES_MAX) throw error
    }
  }
}

async function highestMissing(path: string): Promise<string> {
  const parent = dirname(path)
  return parent === path || (await statOf(parent)) ? path : highestMissing(parent)
}

async function statOf(file: string): Promise<{ size: number; mtimeMs: number } | undefined> {
  try {
    return await stat(file)
  } catch (error) {
    // The file may have been deleted in the meantime.
    if (codeOf(error) === 'ENOENT') return undefined
    throw error
  }
}

/** Returns the data that remains of `pieces` after the first `bytes` bytes are skipped. */
function skipBytes(pieces: readonly Uint8Array[], bytes: number): Uint8Array[] {
  let skip = bytes
  const left: Uint8Array[] = []
  for (const piece of pieces) {
    if (skip < piece.length) left.push(piece.subarray(skip))
    skip = Math.max(0, skip - piece.length)
  }
  return left
}

function codeOf(error: unknown): string | undefined {
  return (error as NodeJS.ErrnoException).code
}
