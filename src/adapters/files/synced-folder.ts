/**
 * Creates folders that survive a crash. A new file or folder is an entry of its parent folder, and durable only once
 * the parent has been synced too (fsync(2)).
 */

import { type FileHandle, mkdir, open } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'

/**
 * The error codes which mean that a folder cannot be synced. Some operating systems and file systems do not support
 * syncing a folder, and syncing requires read permission.
 */
const NO_SYNC: ReadonlySet<string | undefined> = new Set([
  'EACCES',
  'EBADF',
  'EINVAL',
  'EISDIR',
  'ENOTSUP',
  'EPERM',
])

/**
 * Creates a folder and its missing parents.
 * @param mode the file mode of the newly created folders
 * @throws the file system's error
 */
export async function makeFolder(path: string, mode = 0o777): Promise<void> {
  const highest = await mkdir(path, { recursive: true, mode })
  if (highest !== undefined) await syncFolders(dirname(resolve(path)), dirname(resolve(highest)))
}

/**
 * Syncs every folder from `lowest` up to and including `highest`. Both paths must be absolute.
 * @throws the file system's error
 */
export async function syncFolders(lowest: string, highest: string): Promise<void> {
  for (let folder = lowest; ; folder = dirname(folder)) {
    await syncFolder(folder)
    if (folder === highest || folder === dirname(folder)) return
  }
}

async function syncFolder(folder: string): Promise<void> {
  let handle: FileHandle | undefined
  try {
    handle = await open(folder, 'r')
    await handle.sync()
  } catch (error) {
    if (!NO_SYNC.has((error as NodeJS.ErrnoException).code)) throw error
  } finally {
    await handle?.close()
  }
}
