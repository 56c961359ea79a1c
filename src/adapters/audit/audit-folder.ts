/**
 * Stores the audit log as files in a folder that only the node's user can read. When a file is full, a new file is
 * started, and the oldest file is removed if there are too many.
 *
 * Lines are written at the known end of the file instead of being appended, so that a retry overwrites whatever a
 * failed attempt left behind. If another program has changed, moved or removed the file meanwhile, that file is left
 * alone and a new file is started.
 */

import { type FileHandle, open, stat, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { CHAIN_START, type ChainEnd, hashOf, parseLine } from '../../security/audit-chain.ts'
import type { AuditMedium, OpenedAudit } from '../../security/audit-log.ts'
import { makeFolder, syncFolders } from '../files/synced-folder.ts'
import { auditFiles, fileName, firstSequenceOf, linesOf } from './audit-lines.ts'

export interface AuditFolderOptions {
  readonly path: string
  /** The size limit of a file. A new file is started when a write would exceed this size. */
  readonly fileBytes: number
  /** The number of files to keep. */
  readonly files: number
}

const FILE_MODE = 0o600
const FOLDER_MODE = 0o700

interface OpenFile {
  readonly path: string
  readonly handle: FileHandle
  readonly inode: number
  /** The total size of the complete lines in the file. */
  bytes: number
  /** The size of a failed write, whose bytes may or may not be in the file. */
  attemptedBytes: number
}

interface Ending {
  readonly end: ChainEnd | undefined
  readonly wholeBytes: number
  readonly isDamaged: boolean
}

export class AuditFolder implements AuditMedium {
  readonly #options: AuditFolderOptions
  #file: OpenFile | undefined

  constructor(options: AuditFolderOptions) {
    this.#options = options
  }

  async open(): Promise<OpenedAudit> {
    const { path } = this.#options
    await makeFolder(path, FOLDER_MODE)
    const names = await auditFiles(path)
    const newest = names.at(-1)
    if (newest === undefined) return { end: CHAIN_START, removedBytes: 0, isDamaged: false }
    const { end, wholeBytes, isDamaged } = await endingOf(path, newest)
    if (isDamaged) return { end: end ?? CHAIN_START, removedBytes: 0, isDamaged }
    const removedBytes = await this.#resume(join(path, newest), wholeBytes)
    return { end: end ?? (await endBefore(path, names.slice(0, -1))), removedBytes, isDamaged }
  }

  async append(lines: string, first: number): Promise<{ readonly isInterrupted: boolean }> {
    const bytes = Buffer.from(lines)
    let file = this.#file
    const isInterrupted = file !== undefined && !(await isUntouched(file))
    if (file === undefined || isInterrupted || this.#isFull(file, bytes.length))
      file = await this.#begin(first)
    file.attemptedBytes = Math.max(file.attemptedBytes, bytes.length)
    for (let from = 0; from < bytes.length;) {
      const { bytesWritten } = await file.handle.write(bytes, from, bytes.length - from, file.bytes + from)
      from += bytesWritten
    }
    await file.handle.datasync()
    file.bytes += bytes.length
    file.attemptedBytes = 0
    return { isInterrupted }
  }

  async close(): Promise<void> {
    const file = this.#file
    this.#file = undefined
    await file?.handle.close()
  }

  #isFull({ bytes }: OpenFile, more: number): boolean {
    return bytes > 0 && bytes + more > this.#options.fileBytes
  }

  /**
   * Reopens a file for writing, and cuts off an incomplete last line.
   * @returns the number of bytes removed
   */
  async #resume(path: string, wholeBytes: number): Promise<number> {
    const handle = await open(path, 'r+')
    try {
      const { size, ino, mode } = await handle.stat()
      if (size > wholeBytes) await handle.truncate(wholeBytes)
      // A failure of `chmod` is ignored, because some file systems do not support file modes.
      if ((mode & 0o777) !== FILE_MODE) await handle.chmod(FILE_MODE).catch(() => {})
      this.#file = { path, handle, inode: ino, bytes: wholeBytes, attemptedBytes: 0 }
      return size - wholeBytes
    } catch (error) {
      await handle.close()
      throw error
    }
  }

  async #begin(first: number): Promise<OpenFile> {
    const { path: folder, files } = this.#options
    await makeFolder(folder, FOLDER_MODE)
    const path = join(folder, fileName(first))
    const handle = await open(path, 'wx', FILE_MODE)
    const before = this.#file
    const { ino } = await handle.stat()
    const file: OpenFile = { path, handle, inode: ino, bytes: 0, attemptedBytes: 0 }
    this.#file = file
    await before?.handle.close()
    await syncFolders(folder, folder)
    const names = await auditFiles(folder)
    for (const name of names.slice(0, Math.max(0, names.length - files))) await unlink(join(folder, name))
    return file
  }
}

async function isUntouched({ path, inode, bytes, attemptedBytes }: OpenFile): Promise<boolean> {
  try {
    const { ino, size } = await stat(path)
    return ino === inode && size >= bytes && size <= bytes + attemptedBytes
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false
    throw error
  }
}

/** Reads the sequence number and hash of a file's last entry. `end` is undefined if the file has no complete line. */
async function endingOf(folder: string, name: string): Promise<Ending> {
  let last: Uint8Array | undefined
  let count = 0
  let wholeBytes = 0
  for await (const { bytes, isWhole } of linesOf(join(folder, name))) {
    if (!isWhole) break
    last = bytes
    count++
    wholeBytes += bytes.length + 1
  }
  if (last === undefined) return { end: undefined, wholeBytes, isDamaged: false }
  const record = parseLine(Buffer.from(last).toString())
  const sequence = record?.sequence ?? (firstSequenceOf(name) ?? 1) + count - 1
  return { end: { sequence, hash: hashOf(last) }, wholeBytes, isDamaged: record === undefined }
}

async function endBefore(folder: string, names: readonly string[]): Promise<ChainEnd> {
  for (const name of names.toReversed()) {
    const { end } = await endingOf(folder, name)
    if (end !== undefined) return end
  }
  return CHAIN_START
}
