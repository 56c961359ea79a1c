/**
 * Stores backups in a folder, which is either local or on a file server that all nodes mount at the same path.
 *
 * A child process performs the file operations (folder-process.ts, folder-files.ts), so that a hanging file server
 * blocks no thread of the node. folder-worker.ts defines when the process starts and ends.
 *
 * If a file operation exceeds `timeoutMs`, the process is killed, and all operations in progress in the folder fail.
 * The next call starts a new process. The file server may still complete the requested operation.
 *
 * At most PIECES_AHEAD pieces of PIECE_BYTES are in memory for each object that is written or read.
 */

import { resolve } from 'node:path'
import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { checkObjectName } from '../../kernel/storage/object-name.ts'
import type {
  BackupCallOptions,
  BackupRange,
  BackupStore,
  PutOptions,
  StoredObject,
} from '../../snapshot/backup-store.ts'
import { folderError } from './folder-error.ts'
import type { FolderFiles } from './folder-files.ts'
import type { FolderCall } from './folder-frames.ts'
import type { Answered } from './folder-process.ts'
import { FolderWorker } from './folder-worker.ts'

export interface DirectoryStoreOptions {
  readonly path: string
  /** Time limit of one step (opening, reading or writing a piece), in milliseconds. Default 30,000. */
  readonly timeoutMs?: number
  /**
   * An existing FolderWorker, which manages the child process for file operations. The store uses the worker only if it
   * belongs to the same folder, and never closes it. By default, all open stores of a folder share one worker.
   */
  readonly worker?: FolderWorker | undefined
}

const TIMEOUT_MS = 30_000
const PIECE_BYTES = 256 * 1024
const PIECES_AHEAD = 4
/** The number of files whose sizes are fetched with one request to the child process. */
const SIZES_AT_A_TIME = 256

/**
 * Runs one file operation in the child process.
 * @throws CacheError for any failure or timeout
 */
type Step = <Call extends FolderCall>(
  what: string,
  call: Call,
  ...args: Parameters<FolderFiles[Call]>
) => Promise<Answered<Call>>

export class DirectoryStore implements BackupStore {
  readonly where: string
  readonly #timeoutMs: number
  readonly #worker: FolderWorker
  readonly #ownsWorker: boolean

  private constructor({ path, timeoutMs = TIMEOUT_MS, worker }: DirectoryStoreOptions) {
    this.#timeoutMs = timeoutMs
    this.#ownsWorker = worker?.folder !== resolve(path)
    this.#worker = worker === undefined || this.#ownsWorker ? FolderWorker.share(path, this) : worker
    this.where = this.#worker.folder
  }

  /**
   * Opens the store, and creates the folder if necessary.
   * @throws CacheError CONFIGURATION if the folder is not writable
   */
  static async open(options: DirectoryStoreOptions): Promise<DirectoryStore> {
    const store = new DirectoryStore(options)
    try {
      const { step } = await store.#begin()
      await step('opening', 'prepare').finally(() => store.#worker.end())
    } catch (error) {
      await store.close()
      if (error instanceof CacheError && error.code === 'INTERNAL')
        throw new CacheError('CONFIGURATION', error.message, { cause: error })
      throw error
    }
    return store
  }

  async put(name: string, content: AsyncIterable<Uint8Array>, options: PutOptions = {}): Promise<number> {
    checkObjectName(name)
    const { step, file } = await this.#begin()
    try {
      await step('writing', 'create', file)
      const writing: Promise<unknown>[] = []
      let bytes = 0
      for await (const whole of content) {
        const pieces: Promise<unknown>[] = []
        for (let from = 0; from < whole.length; from += PIECE_BYTES) {
          throwIfAborted(options.signal)
          if (writing.length === PIECES_AHEAD) await writing.shift()
          const piece = whole.subarray(from, from + PIECE_BYTES)
          const written = awaitedLater(step('writing', 'write', file, bytes, [piece]))
          writing.push(written)
          pieces.push(written)
          bytes += piece.length
        }
        void awaitedLater(Promise.all(pieces).then(() => options.onChunkDone?.(whole)))
      }
      await Promise.all(writing)
      throwIfAborted(options.signal)
      await step('writing', 'finish', file, name)
      return bytes
    } catch (error) {
      await step('removing from', 'close', file).catch(() => {})
      throw error
    } finally {
      this.#worker.end()
    }
  }

  async *get(name: string, options: BackupRange = {}): AsyncIterable<Uint8Array> {
    checkObjectName(name)
    const { from = 0, to = Number.POSITIVE_INFINITY } = options
    const { step, file } = await this.#begin()
    try {
      await step('reading', 'open', file, name)
      const reading: { readonly length: number; readonly pieces: Promise<readonly Uint8Array[]> }[] = []
      let asked = from
      // Read only one piece at first, because most objects are small. Start reading ahead if that piece comes back
      // full.
      for (let ahead = 1; ; ahead = PIECES_AHEAD) {
        while (reading.length < ahead && asked < to) {
          const length = Math.min(PIECE_BYTES, to - asked)
          reading.push({ length, pieces: awaitedLater(step('reading', 'read', file, asked, length)) })
          asked += length
        }
        const next = reading.shift()
        if (next === undefined) return
        let { length } = next
        for (const piece of await next.pieces) {
          throwIfAborted(options.signal)
          length -= piece.length
          yield piece
        }
        // A short read means that the end of the object has been reached.
        if (length > 0) return
      }
    } finally {
      step('reading', 'close', file).catch(() => {})
      this.#worker.end()
    }
  }

  async *list(prefix: string, options: BackupCallOptions = {}): AsyncIterable<StoredObject> {
    const folder = prefix.slice(0, prefix.lastIndexOf('/') + 1)
    const { step } = await this.#begin()
    try {
      for await (const found of walk(step, folder, options)) if (found.name.startsWith(prefix)) yield found
    } finally {
      this.#worker.end()
    }
  }

  async delete(names: readonly string[], options: BackupCallOptions = {}): Promise<void> {
    for (const name of names) checkObjectName(name)
    const { step } = await this.#begin()
    try {
      for (const name of names) {
        throwIfAborted(options.signal)
        await step('removing from', 'remove', name)
      }
      await step('removing from', 'removeEmpty', names)
    } finally {
      this.#worker.end()
    }
  }

  async close(): Promise<void> {
    if (this.#ownsWorker) await this.#worker.unshare(this)
  }

  /**
   * Prepares one store operation, such as `put` or `get`. Returns `step`, which runs file operations in the child
   * process, and `file`, an id for the file to open. The caller must call `#worker.end()` afterwards.
   */
  async #begin(): Promise<{ readonly step: Step; readonly file: number }> {
    const process = await this.#worker.begin()
    const step: Step = async (what, call, ...args) => {
      const doing = `${what} the backup folder ${this.where}`
      try {
        return await process.call(call, args, this.#timeoutMs, doing)
      } catch (error) {
        throw folderError(doing, error)
      }
    }
    return { step, file: process.newFile() }
  }
}

async function* walk(step: Step, folder: string, options: BackupCallOptions): AsyncIterable<StoredObject> {
  throwIfAborted(options.signal)
  const entries = (await step('listing', 'entries', folder)).filter(([name]) => !name.startsWith('.'))
  const files = entries.filter(([, isFolder]) => !isFolder).map(([name]) => folder + name)
  for (let at = 0; at < files.length; at += SIZES_AT_A_TIME) {
    const names = files.slice(at, at + SIZES_AT_A_TIME)
    const sizes = await step('listing', 'sizes', names)
    for (const [i, name] of names.entries()) {
      throwIfAborted(options.signal)
      const [bytes, modifiedMs] = sizes[i] ?? []
      if (bytes !== undefined && modifiedMs !== undefined) yield { name, bytes, modifiedMs }
    }
  }
  for (const [name, isFolder] of entries) if (isFolder) yield* walk(step, `${folder}${name}/`, options)
}

/** Prevents an unhandled rejection when the error occurs before the promise is awaited. */
function awaitedLater<T>(work: Promise<T>): Promise<T> {
  work.catch(() => {})
  return work
}
