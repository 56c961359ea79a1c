/**
 * The source or target of an export: a file, or stdin and stdout (`-`).
 *
 * An export is written to `<name>.partial`, and renamed when it is complete. The partial file is removed if the export
 * fails.
 */

import { constants } from 'node:fs'
import { access, type FileHandle, open, rename, rm, stat } from 'node:fs/promises'
import { CacheError } from '../../../kernel/errors.ts'
import { withoutHidden } from '../../terminal/shown-text.ts'

const READ_BYTES = 256 * 1024

export interface TextTarget {
  /**
   * Resolves when more can be written. @throws CacheError STORAGE_FAILED, or ABORTED when the reader has closed the
   * pipe.
   */
  write(text: string): Promise<void>
  /** Completes the file. */
  finish(): Promise<void>
  /** Removes the unfinished file. What was written to a pipe remains. */
  abandon(): Promise<void>
}

export interface TextSource {
  /** The name of the source, as shown in messages. */
  readonly name: string
  /** The total size of the source, or undefined if the size is unknown. */
  readonly totalBytes: number | undefined
  readonly readBytes: number
  readonly chunks: AsyncIterable<Uint8Array>
}

/** @throws CacheError CONFIGURATION when the file exists and `replace` is false */
export async function openTarget(file: string, replace: boolean): Promise<TextTarget> {
  if (file === '-') return new StandardOutput()
  const existing = await stat(file).catch(() => undefined)
  if (existing?.isDirectory() === true) throw configuration(`${file} is a folder; pass the path of a file`)
  if (existing?.isFile() === true && !replace)
    throw configuration(`${file} already exists; choose another name or use --replace`)
  // Write to a temporary file only if the target is new or a regular file. A device or a pipe is written directly,
  // because it cannot be replaced by renaming.
  const isOrdinary = existing === undefined || existing.isFile()
  if (existing?.isFile() === true) await access(file, constants.W_OK).catch((cause) => fail(file, cause))
  const path = isOrdinary ? `${file}.partial` : file
  const handle = await open(path, 'w', 0o600).catch((cause) => fail(path, cause))
  return new FileTarget(handle, path, file)
}

/** @throws CacheError CONFIGURATION when the file cannot be read */
export async function openSource(file: string, signal: AbortSignal): Promise<TextSource> {
  if (file === '-') return new StreamSource('stdin', undefined, process.stdin, signal)
  const handle = await open(file, 'r').catch((cause: NodeJS.ErrnoException) => {
    throw configuration(`${file} cannot be read: ${cause.message}`, cause)
  })
  const size = await handle.stat()
  if (size.isDirectory()) {
    await handle.close()
    throw configuration(`${file} is a folder; pass the path of a file`)
  }
  const stream = handle.createReadStream({ highWaterMark: READ_BYTES })
  return new StreamSource(file, size.isFile() ? size.size : undefined, stream, signal)
}

class FileTarget implements TextTarget {
  readonly #handle: FileHandle
  readonly #path: string
  readonly #file: string

  constructor(handle: FileHandle, path: string, file: string) {
    this.#handle = handle
    this.#path = path
    this.#file = file
  }

  async write(text: string): Promise<void> {
    // On a file handle, `writeFile` does not replace the file. It writes the whole text at the current position.
    await this.#handle.writeFile(text).catch((cause) => fail(this.#path, cause))
  }

  async finish(): Promise<void> {
    try {
      if (this.#path !== this.#file) await this.#handle.sync()
      await this.#handle.close()
      if (this.#path !== this.#file) await rename(this.#path, this.#file)
    } catch (cause) {
      fail(this.#file, cause)
    }
  }

  async abandon(): Promise<void> {
    await this.#handle.close().catch(() => {})
    if (this.#path !== this.#file) await rm(this.#path, { force: true }).catch(() => {})
  }
}

class StandardOutput implements TextTarget {
  #failure: CacheError | undefined
  readonly #onError = (error: NodeJS.ErrnoException): void => {
    this.#failure = isGone(error)
      ? new CacheError('ABORTED', 'the export stopped because the reader closed the pipe', { cause: error })
      : new CacheError('STORAGE_FAILED', `stdout cannot be written: ${error.message}`, { cause: error })
  }

  constructor() {
    process.stdout.on('error', this.#onError)
  }

  async write(text: string): Promise<void> {
    const shown = process.stdout.isTTY ? withoutHidden(text) : text
    await new Promise<void>((resolve) => process.stdout.write(shown, () => resolve()))
    if (this.#failure !== undefined) throw this.#failure
  }

  async finish(): Promise<void> {}

  async abandon(): Promise<void> {}
}

class StreamSource implements TextSource {
  readonly name: string
  readonly totalBytes: number | undefined
  readBytes = 0
  readonly #stream: NodeJS.ReadableStream & { destroy(error?: Error): unknown }
  readonly #signal: AbortSignal

  constructor(
    name: string,
    totalBytes: number | undefined,
    stream: NodeJS.ReadableStream & { destroy(error?: Error): unknown },
    signal: AbortSignal,
  ) {
    this.name = name
    this.totalBytes = totalBytes
    this.#stream = stream
    this.#signal = signal
  }

  get chunks(): AsyncIterable<Uint8Array> {
    return this.#read()
  }

  async *#read(): AsyncGenerator<Uint8Array> {
    // Destroy the stream on abort, because a pending read could otherwise wait for input for a long time.
    const stop = (): void => void this.#stream.destroy(new CacheError('ABORTED', 'stopped'))
    this.#signal.addEventListener('abort', stop, { once: true })
    try {
      for await (const chunk of this.#stream) {
        const bytes = chunk as Buffer
        this.readBytes += bytes.length
        yield bytes
      }
    } catch (cause) {
      if (cause instanceof CacheError) throw cause
      fail(this.name, cause)
    } finally {
      this.#signal.removeEventListener('abort', stop)
    }
  }
}

function isGone({ code }: NodeJS.ErrnoException): boolean {
  return code === 'EPIPE' || code === 'ERR_STREAM_DESTROYED'
}

function fail(file: string, cause: unknown): never {
  const reason = cause instanceof Error ? cause.message : String(cause)
  throw new CacheError('STORAGE_FAILED', `${file}: ${reason}`, { cause })
}

function configuration(message: string, cause?: unknown): CacheError {
  return new CacheError('CONFIGURATION', message, { cause })
}
