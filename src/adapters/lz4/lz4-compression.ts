/**
 * LZ4 outside the event loop: compression in a separate thread, decompression in the thread pool of Node.js.
 *
 * Nodes compress while they serve. lz4-napi allocates its output as external memory of the calling thread's V8
 * instance: 16 MB/s of records caused two garbage collections a second and tripled the 99th percentile of read latency
 * (docs/internals/decisions/0018). Therefore records are passed in both directions in reusable shared memory.
 */

import { existsSync } from 'node:fs'
import { compress, uncompress, uncompressSync } from 'lz4-napi'
import type { Compression, Packed } from '../../snapshot/compression.ts'
import { PackThread } from './pack-thread.ts'

const PROGRAM = new URL('./pack-worker.js', import.meta.url)
/**
 * A thread that ended (for lack of memory, for example) is restarted, but not more often than this, in milliseconds.
 */
const RESTART_MS = 10_000

/** Unpacking less takes less time than giving it to another thread. */
const UNPACKED_HERE_MAX = 64 * 1024

export class ThreadedCompression implements Compression {
  readonly #program: URL
  readonly #monotonicMs: () => number
  #thread: PackThread | undefined
  #startedMs = Number.NEGATIVE_INFINITY

  /** @param program pack-worker, as JavaScript */
  constructor(program: URL, monotonicMs: () => number = () => performance.now()) {
    this.#program = program
    this.#monotonicMs = monotonicMs
  }

  async pack(raw: Uint8Array): Promise<Packed | undefined> {
    try {
      if (this.#thread === undefined || this.#thread.hasEnded) this.#start()
      const packing = this.#thread?.pack(raw)
      if (packing !== undefined) return await packing
    } catch {
      // The thread could not be started, or has ended.
    }
    // Without the thread, compress here, at the cost described above.
    const bytes = await compress(raw)
    return bytes.length < raw.length ? { bytes, release: () => {} } : undefined
  }

  async end(): Promise<void> {
    await this.#thread?.end()
  }

  async unpack(packed: Uint8Array): Promise<Uint8Array> {
    return unpackedBytes(packed) <= UNPACKED_HERE_MAX ? uncompressSync(packed) : uncompress(packed)
  }

  #start(): void {
    const nowMs = this.#monotonicMs()
    if (nowMs - this.#startedMs < RESTART_MS) return
    this.#startedMs = nowMs
    // The file does not exist when ringcache runs from source or from a bundle.
    if (existsSync(this.#program)) this.#thread = new PackThread(this.#program)
  }
}

export const threadedCompression: Compression = new ThreadedCompression(PROGRAM)

/** The length that packed bytes say they have unpacked. */
function unpackedBytes({ buffer, byteOffset, byteLength }: Uint8Array): number {
  return new DataView(buffer, byteOffset, byteLength).getUint32(0, true)
}
