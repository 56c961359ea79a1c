/**
 * Imports the lines of an export into the cache. Each line is independent, and if a key occurs twice, its last line
 * wins.
 *
 * At most WRITES_MAX writes and WRITE_BYTES_MAX bytes of values are in progress. Reading pauses at these limits, so the
 * source is never read faster than the cluster accepts writes. When a line is invalid, the writes before it are still
 * completed.
 */

import type { Cache } from '../../client/cache.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import { OWN_TTL } from '../../client/operations/set.ts'
import { CacheError, type ErrorCode, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import { isOutage, type Retry, retrying } from '../../kernel/timing/retrying.ts'
import type { RegionMessage } from '../../wire/services/admin.ts'
import { type EntryLine, EntryLines, type HeadLine } from './entry-line.ts'
import type { LargeIntegers } from './exact-json.ts'
import { readLines, type TextLine } from './line-reader.ts'
import { RateLimiter, type TimePorts } from './rate-limiter.ts'

const WRITES_MAX = 256
const WRITE_BYTES_MAX = 32 * 1024 * 1024
/**
 * The retry policy for writes during an outage. Retrying is safe even if a write's outcome is unknown, because the
 * retry stores the same value.
 */
const RETRY: Retry = { firstMs: 500, maxMs: 1000, goesOn: (error, retries) => isOutage(error) && retries < 2 }
const REGION_DEFAULT = 'default'

/** The error codes which mean that the imported line is invalid, rather than that the cluster has a problem. */
const LINE_FAULTS: readonly ErrorCode[] = [
  'SERIALIZATION',
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'VALUE_TOO_LARGE',
]

type ImportPorts = TimePorts & { readonly random: Random }

export interface ImportOptions {
  /** The name of the source, for messages. */
  readonly source: string
  /** Replaces existing entries; otherwise they are kept. */
  readonly overwrite: boolean
  /** Stores nothing, and reports what would be stored. */
  readonly dryRun: boolean
  /** Skips invalid lines instead of stopping. */
  readonly skipBadLines: boolean
  /** If set, only the lines that belong to this region in the file are imported. */
  readonly region: string | undefined
  /** Imports only keys with this prefix. */
  readonly prefix: string
  /** If set, all entries are stored in this region, instead of the regions that the file names. */
  readonly into: string | undefined
  readonly perSecond: number | undefined
  /** Selects how integers beyond 2^53 are handled. By default, they cause an error. */
  readonly largeIntegers?: LargeIntegers | undefined
  readonly signal: AbortSignal
}

/** Progress counters, which are updated while the import runs. */
export interface ImportCounts {
  /** The number of non-empty lines read. */
  lines: number
  /** The number of entries that were stored, or that would be stored in a dry run. */
  stored: number
  /** Existing entries that were kept. */
  kept: number
  /** Entries that had already expired. */
  expired: number
  /** Entries excluded by region or prefix. */
  filtered: number
  badLines: number
  /**
   * Whether the file is truncated, that is, has more header lines than closing lines. Only the counts are compared,
   * because `sort` and `cat` can change the order of the lines.
   */
  isCutOff: boolean
  /** The error messages for the first few invalid lines. */
  readonly problems: string[]
}

const PROBLEMS_MAX = 20

/**
 * Ensures that a region exists before entries are imported into it. In a dry run, the promise resolves to false if the
 * region is missing.
 *
 * The file's header line holds the region's settings. If that line comes after the entries, as in a sorted file, the
 * importer calls this function a second time to pass the settings.
 * @throws CacheError UNKNOWN_REGION, with advice on what to do
 */
export type RequireRegion = (name: string, exported: RegionMessage | undefined) => Promise<boolean>

export class Importer {
  readonly counts: ImportCounts = {
    lines: 0,
    stored: 0,
    kept: 0,
    expired: 0,
    filtered: 0,
    badLines: 0,
    isCutOff: false,
    problems: [],
  }
  readonly #client: Cache<RawValue>
  readonly #ports: ImportPorts
  readonly #options: ImportOptions
  readonly #requireRegion: RequireRegion
  readonly #pace: RateLimiter
  readonly #lines: EntryLines
  /** The client for each target region. In a dry run, a region that does not exist yet maps to undefined. */
  readonly #regions = new Map<string, Cache<RawValue> | undefined>()
  readonly #exported = new Map<string, RegionMessage>()
  /**
   * The regions whose entries appeared in the file before any header line gave their settings. Maps the region's name
   * in the file to the name of the target region.
   */
  readonly #undescribed = new Map<string, string>()
  /** The number of header lines minus the number of closing lines read so far. */
  #unended = 0
  /** Writes in progress, by region and key. */
  readonly #writes = new Map<string, Promise<void>>()
  #writeBytes = 0
  /** The error of the first write that failed. */
  #failure: CacheError | undefined
  #wake: (() => void) | undefined

  constructor(
    client: Cache<RawValue>,
    ports: ImportPorts,
    options: ImportOptions,
    requireRegion: RequireRegion,
  ) {
    this.#client = client
    this.#ports = ports
    this.#options = options
    this.#requireRegion = requireRegion
    this.#lines = new EntryLines(options.largeIntegers)
    this.#pace = new RateLimiter(ports, options.perSecond, options.signal)
  }

  /**
   * Runs the import. Writes that have already started are completed before any error is thrown.
   * @throws CacheError that names the source and the line, or ABORTED if the signal is aborted
   */
  async run(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    try {
      for await (const line of readLines(chunks, this.#options.source)) {
        throwIfAborted(this.#options.signal)
        if (this.#failure !== undefined) throw this.#failure
        this.counts.lines++
        await this.#take(line)
      }
    } finally {
      await Promise.all(this.#writes.values())
    }
    if (this.#failure !== undefined) throw this.#failure
  }

  async #take(line: TextLine): Promise<void> {
    if (line.text === undefined) return this.#reportBadLine(line, line.problem)
    let read: ReturnType<EntryLines['read']>
    try {
      read = this.#lines.read(line.text, this.#ports.clock.wallMs())
    } catch (error) {
      const { code, message } = toCacheError(error)
      if (code === 'UNSUPPORTED') throw new CacheError(code, `${this.#where(line)}: ${message}`)
      return this.#reportBadLine(line, message)
    }
    if (read.kind === 'entry') return this.#store(line, read)
    this.#unended += read.kind === 'head' ? 1 : -1
    this.counts.isCutOff = this.#unended > 0
    if (read.kind === 'head') await this.#applyHeader(read)
  }

  async #applyHeader({ regions }: HeadLine): Promise<void> {
    for (const region of regions) {
      this.#exported.set(region.name, region)
      const target = this.#undescribed.get(region.name)
      if (target === undefined) continue
      this.#undescribed.delete(region.name)
      await this.#requireRegion(target, region)
    }
  }

  async #store(line: TextLine, entry: EntryLine): Promise<void> {
    const { into, region, prefix } = this.#options
    const named = entry.region ?? REGION_DEFAULT
    if ((region !== undefined && named !== region) || !entry.key.startsWith(prefix)) {
      this.counts.filtered++
      return
    }
    if (this.#isExpired(entry)) {
      this.counts.expired++
      return
    }
    const target = into ?? named
    const cache = await this.#region(target, named)
    await this.#pace.admit(1)
    const id = `${target}\0${entry.key}`
    // Wait for any earlier write of the same key, so that the key's last line wins.
    await this.#writes.get(id)
    const bytes = entry.value.bytes.length
    while (
      this.#writes.size >= WRITES_MAX ||
      (this.#writeBytes > 0 && this.#writeBytes + bytes > WRITE_BYTES_MAX)
    )
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    this.#writeBytes += bytes
    const write = retrying(this.#ports, RETRY, this.#options.signal, () => this.#write(cache, entry))
      .then((outcome) => void this.counts[outcome]++)
      .catch((error: unknown) => this.#failed(line, toCacheError(error)))
      .finally(() => {
        this.#writes.delete(id)
        this.#writeBytes -= bytes
        this.#wake?.()
      })
    this.#writes.set(id, write)
  }

  async #write(cache: Cache<RawValue> | undefined, entry: EntryLine): Promise<'stored' | 'kept' | 'expired'> {
    const { overwrite, dryRun, signal } = this.#options
    const { key, value, tags, accessControl, expiresAtMs, hasTtl } = entry
    if (cache === undefined || dryRun)
      return !overwrite && (await cache?.has(key, { signal })) === true ? 'kept' : 'stored'
    // Check the expiry again, because the entry may have expired while it waited for other writes.
    if (this.#isExpired(entry)) return 'expired'
    const ttl = expiresAtMs === undefined ? 'never' : Math.max(1, expiresAtMs - this.#ports.clock.wallMs())
    const options = { ttl, tags, accessControl, signal, ...(hasTtl ? {} : { [OWN_TTL]: 0 }) } as const
    if (!overwrite)
      return (await cache.set(key, value, { ...options, when: 'absent' })).ok ? 'stored' : 'kept'
    await cache.set(key, value, options)
    return 'stored'
  }

  #isExpired({ expiresAtMs }: EntryLine): boolean {
    return expiresAtMs !== undefined && expiresAtMs <= this.#ports.clock.wallMs()
  }

  async #region(name: string, exportedAs: string): Promise<Cache<RawValue> | undefined> {
    if (!this.#regions.has(name)) {
      const exported = this.#exported.get(exportedAs)
      if (exported === undefined) this.#undescribed.set(exportedAs, name)
      const exists = await this.#requireRegion(name, exported)
      this.#regions.set(name, exists ? this.#client.region<RawValue>(name) : undefined)
    }
    return this.#regions.get(name)
  }

  #failed(line: TextLine, error: CacheError): void {
    if (LINE_FAULTS.includes(error.code)) {
      try {
        this.#reportBadLine(line, error.message)
        return
      } catch (bad) {
        this.#failure ??= toCacheError(bad)
        return
      }
    }
    const message = `${this.#where(line)}: ${error.message}`
    this.#failure ??= new CacheError(error.code, message, { cause: error })
  }

  /**
   * Records an invalid line.
   * @throws CacheError unless `skipBadLines` is set
   */
  #reportBadLine(line: TextLine, problem: string): void {
    const message = `${this.#where(line)}: ${problem}`
    if (!this.#options.skipBadLines) {
      throw new CacheError('SERIALIZATION', `${message}; use --skip-bad-lines to skip invalid lines`)
    }
    this.counts.badLines++
    if (this.counts.problems.length < PROBLEMS_MAX) this.counts.problems.push(message)
  }

  #where({ number }: TextLine): string {
    return `${this.#options.source}:${number}`
  }
}
