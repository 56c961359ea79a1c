/**
 * Writes the live entries of regions as lines. Keys come from a scan, values from concurrent reads of the primaries:
 *
 * - A key that exists during the whole export is written exactly once, even while partitions move. A key that is
 *   written, deleted or expires during the export may be missing. The export is not a snapshot of one moment.
 * - The next reads start when the previous lines are written, so a slow disk or pipe slows the export. The number of
 *   concurrent reads follows from the size of recent values, for about READ_BYTES_WANTED in total: values of 16 MiB are
 *   read one or two at a time.
 */

import type { Cache } from '../../client/cache.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Entry } from '../../client/operations/entry.ts'
import { throwIfAborted } from '../../kernel/errors.ts'
import { escapeGlob } from '../../kernel/glob/escape-glob.ts'
import type { RegionMessage } from '../../wire/services/admin.ts'
import { EntryLines, endLine, headLine } from './entry-line.ts'
import { RateLimiter, type TimePorts } from './rate-limiter.ts'

const WIDTH_FIRST = 4
const WIDTH_MAX = 128
const READ_BYTES_WANTED = 16 * 1024 * 1024
/** Approximate number of characters per write. */
const PIECE_CHARS = 64 * 1024

export interface ExportOptions {
  readonly cluster: string
  readonly regions: readonly RegionMessage[]
  /** Exports only keys with this prefix. */
  readonly prefix: string
  /** The maximum number of entries per second, or undefined for no limit. */
  readonly perSecond: number | undefined
  /** Adds the version and creation time of each entry, which an import does not restore. */
  readonly withMeta: boolean
  readonly signal: AbortSignal
}

/** Progress counters, which are updated while the export runs. */
export interface ExportCounts {
  entries: number
  /** The number of bytes of text written so far. */
  bytes: number
  /** The number of keys that the scan found, but whose entry no longer existed when it was read. */
  gone: number
  region: string
}

/** Writes text; resolves when more can be written. */
export type WriteText = (text: string) => Promise<void>

export class Exporter {
  readonly counts: ExportCounts = { entries: 0, bytes: 0, gone: 0, region: '' }
  readonly #client: Cache<RawValue>
  readonly #ports: TimePorts
  readonly #options: ExportOptions
  readonly #writeText: WriteText
  readonly #pace: RateLimiter
  readonly #lines = new EntryLines()
  #width = WIDTH_FIRST
  #piece = ''

  constructor(client: Cache<RawValue>, ports: TimePorts, options: ExportOptions, write: WriteText) {
    this.#client = client
    this.#ports = ports
    this.#options = options
    this.#writeText = write
    this.#pace = new RateLimiter(ports, options.perSecond, options.signal)
  }

  /** @throws CacheError ABORTED when the signal fires, or the error of a read or of `write` */
  async run(): Promise<void> {
    const { cluster, regions } = this.#options
    await this.#write(headLine(cluster, this.#ports.clock.wallMs(), regions))
    // Skip database-backed regions (those with the `write` setting). Their entries are only cached copies of database
    // rows, and cannot be imported.
    for (const { name, write } of regions) if (write === undefined) await this.#exportRegion(name)
    await this.#write(endLine(this.counts.entries))
    await this.#flush()
  }

  async #exportRegion(region: string): Promise<void> {
    this.counts.region = region
    const { prefix, signal } = this.#options
    const cache = this.#client.region<RawValue>(region)
    const pattern = `${escapeGlob(prefix)}*`
    let keys: string[] = []
    for await (const key of cache.scan(pattern, { signal })) {
      keys.push(key)
      if (keys.length < this.#pace.widthMax(this.#width)) continue
      await this.#exportKeys(cache, region, keys)
      keys = []
    }
    await this.#exportKeys(cache, region, keys)
  }

  async #exportKeys(cache: Cache<RawValue>, region: string, keys: readonly string[]): Promise<void> {
    const { signal, withMeta } = this.#options
    await this.#pace.admit(keys.length)
    const entries: (Entry<RawValue> | undefined)[] = await Promise.all(
      keys.map((key) => cache.getEntry(key, { signal })),
    )
    let bytes = 0
    for (const [i, entry] of entries.entries()) {
      throwIfAborted(signal)
      if (entry === undefined) {
        this.counts.gone++
        continue
      }
      bytes += entry.value.bytes.length
      // Frees each value once it is written, because values can be large.
      entries[i] = undefined
      await this.#write(this.#lines.write(region, keys[i] as string, entry, withMeta))
      this.counts.entries++
    }
    if (bytes > READ_BYTES_WANTED) this.#width = Math.max(1, this.#width >> 1)
    else if (bytes < READ_BYTES_WANTED / 2) this.#width = Math.min(WIDTH_MAX, 2 * this.#width)
  }

  async #write(line: string): Promise<void> {
    this.#piece += line
    if (this.#piece.length >= PIECE_CHARS) await this.#flush()
  }

  async #flush(): Promise<void> {
    const piece = this.#piece
    this.#piece = ''
    this.counts.bytes += Buffer.byteLength(piece)
    if (piece !== '') await this.#writeText(piece)
  }
}
