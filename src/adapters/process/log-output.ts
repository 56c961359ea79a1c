/**
 * Writes log lines to a file, a terminal or a pipe. A line that cannot be written is dropped and counted; the log never
 * blocks or ends the process, and at most WAITING_BYTES_MAX of lines wait in memory. When there is room again, a line
 * reports how many are missing.
 *
 * Pipes and sockets use Node's own streams, which never block on Linux and macOS. Writing to a file can block on a
 * hanging disk, so a thread of libuv's pool does it, one write at a time.
 */

import { fstatSync, write, writeSync } from 'node:fs'

export interface LogOutput {
  /** @param line the log line, including its line feed */
  write(line: string): void
  /**
   * Resolves when no lines are waiting to be written, or after `timeoutMs`. Further lines can be written afterwards.
   */
  flushed(timeoutMs: number): Promise<void>
}

export interface LogOutputOptions {
  /** Builds the log line, including its line feed, which reports that `lines` lines were dropped. */
  readonly gap: (lines: number) => string
  readonly dropped: (lines: number) => void
}

export const WAITING_BYTES_MAX: number = 1024 * 1024
/** The time in milliseconds after which an unfinished write is considered stuck. */
const STUCK_MS = 1_000
const AGAIN_MS = 50
const POLL_MS = 10
const LINE_FEED = 10

/** @param fd the file descriptor to write to: 1 (stdout), 2 (stderr) or an open file */
export function openLogOutput(fd: number, options: LogOutputOptions): LogOutput {
  const stats = fstatSync(fd)
  const stream = fd === 1 ? process.stdout : fd === 2 ? process.stderr : undefined
  if (stream !== undefined && (stats.isFIFO() || stats.isSocket())) return new StreamOutput(stream, options)
  return new FileOutput(fd, options)
}

class StreamOutput implements LogOutput {
  readonly #stream: NodeJS.WriteStream
  readonly #options: LogOutputOptions
  /** Lines dropped since the last successful write. */
  #missing = 0

  constructor(stream: NodeJS.WriteStream, options: LogOutputOptions) {
    this.#stream = stream
    this.#options = options
    if (!stream.listeners('error').includes(ignore)) stream.on('error', ignore)
  }

  write(line: string): void {
    if (this.#stream.writableLength + line.length > WAITING_BYTES_MAX) {
      this.#drop(1)
      return
    }
    const missing = this.#missing
    this.#missing = 0
    const text = missing === 0 ? line : this.#options.gap(missing) + line
    this.#stream.write(text, (error) => {
      if (!error) return
      this.#missing += missing
      this.#drop(1)
    })
  }

  async flushed(timeoutMs: number): Promise<void> {
    await until(() => this.#stream.writableLength === 0, timeoutMs)
  }

  #drop(lines: number): void {
    this.#missing += lines
    this.#options.dropped(lines)
  }
}

function ignore(): void {}

/** A line to write. */
interface Piece {
  readonly text: string
  /**
   * The number of log lines that this text represents: 1 for a regular line, or the reported count for a notice about
   * dropped lines.
   */
  readonly lines: number
  /** True for a regular log line, and false for a notice about dropped lines. */
  readonly isLogged: boolean
}

interface Batch {
  readonly pieces: readonly Piece[]
  readonly bytes: Buffer
  readonly sinceMs: number
}

export class FileOutput implements LogOutput {
  readonly #fd: number
  readonly #options: LogOutputOptions
  readonly #write: typeof write
  #batch: Batch | undefined
  #waiting: Piece[] = []
  /** Bytes of the current batch and of the waiting lines. */
  #heldBytes = 0
  /**
   * `#missing` counts the dropped lines that came before the lines in `#waiting`. `#missingLast` counts the dropped
   * lines that came after them.
   */
  #missing = 0
  #missingLast = 0
  /** Whether the last failed write left an incomplete line. */
  #isMidLine = false

  /** @param writeFile a function that behaves like `write` from node:fs */
  constructor(fd: number, options: LogOutputOptions, writeFile: typeof write = write) {
    this.#fd = fd
    this.#options = options
    this.#write = writeFile
  }

  write(line: string): void {
    const bytes = Buffer.byteLength(line)
    if (this.#heldBytes + bytes > WAITING_BYTES_MAX) {
      this.#missingLast++
      this.#options.dropped(1)
      return
    }
    this.#heldBytes += bytes
    if (this.#missingLast > 0) this.#waiting.push(this.#gap(this.#missingLast))
    this.#missingLast = 0
    this.#waiting.push({ text: line, lines: 1, isLogged: true })
    if (this.#batch !== undefined) return
    process.on('exit', this.#atExit)
    this.#next()
  }

  async flushed(timeoutMs: number): Promise<void> {
    await until(() => this.#batch === undefined, timeoutMs)
  }

  #gap(lines: number): Piece {
    return { text: this.#options.gap(lines), lines, isLogged: false }
  }

  #next(): void {
    const pieces = this.#missing > 0 ? [this.#gap(this.#missing), ...this.#waiting] : this.#waiting
    this.#missing = 0
    this.#waiting = []
    const text = pieces.map((piece) => piece.text).join('')
    const bytes = Buffer.from(this.#isMidLine ? `\n${text}` : text)
    this.#batch = { pieces, bytes, sinceMs: performance.now() }
    this.#put(this.#batch, 0)
  }

  #put(batch: Batch, from: number): void {
    const { bytes } = batch
    this.#write(this.#fd, bytes, from, bytes.length - from, null, (error, written) => {
      const to = error === null ? from + written : from
      if (error?.code === 'EAGAIN') setTimeout(() => this.#put(batch, from), AGAIN_MS)
      else if (to === from || to === bytes.length) this.#settle(batch, to)
      else this.#put(batch, to)
    })
  }

  /**
   * Finishes a batch, counts its unwritten lines as dropped, and starts the next batch.
   * @param written the number of the batch's bytes that reached the file
   */
  #settle({ pieces, bytes }: Batch, written: number): void {
    let end = this.#isMidLine ? 1 : 0
    let dropped = 0
    for (const { text, lines, isLogged } of pieces) {
      const length = Buffer.byteLength(text)
      end += length
      if (isLogged) this.#heldBytes -= length
      if (end <= written) continue
      this.#missing += lines
      if (isLogged) dropped++
    }
    if (written > 0) this.#isMidLine = bytes[written - 1] !== LINE_FEED
    if (dropped > 0) this.#options.dropped(dropped)
    if (this.#waiting.length > 0) {
      this.#next()
      return
    }
    this.#missing += this.#missingLast
    this.#missingLast = 0
    this.#batch = undefined
    process.off('exit', this.#atExit)
  }

  /**
   * Runs when the process exits. If an asynchronous write is in progress, this handler waits briefly for it, and then
   * writes the remaining lines synchronously.
   */
  readonly #atExit = (): void => {
    if (this.#batch === undefined) return
    if (performance.now() - this.#batch.sinceMs > STUCK_MS) {
      // Kill the process. Node.js joins its threads before it exits, so with a stuck write it would never exit.
      process.kill(process.pid, 'SIGKILL')
      return
    }
    if (this.#waiting.length === 0) return
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, POLL_MS)
    try {
      writeSync(this.#fd, this.#waiting.map(({ text }) => text).join(''))
    } catch {
      // Ignore the error, because the process is exiting and has nowhere to report it.
    }
  }
}

async function until(isDone: () => boolean, timeoutMs: number): Promise<void> {
  const giveUpAtMs = performance.now() + timeoutMs
  while (!isDone() && performance.now() < giveUpAtMs)
    await new Promise<void>((resolve) => setTimeout(resolve, POLL_MS))
}
