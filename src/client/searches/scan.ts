/**
 * Iterates over the keys of a region. Partitions are read in order, with a few requests in flight. A page holds whole
 * hash buckets of a partition, so a cursor is (partition, bucket), and any replica can continue from it.
 *
 * An uninterrupted scan returns every key that exists throughout it exactly once. A scan resumed from a cursor repeats
 * the keys of the page in which the cursor was taken.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { escapeGlob } from '../../kernel/glob/escape-glob.ts'
import { KEY_BYTES_MAX } from '../../kernel/key.ts'
import { integerIn } from '../../kernel/option-checks.ts'
import type { GroupRecord } from '../../topology/topology.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import { rejectWithCallers, withStackAbove } from '../calls/call-error.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { ScanOptions } from '../options/client-options.ts'

/** Pages requested concurrently. */
export const CONCURRENT_PAGES = 8
const BATCH_SIZE_DEFAULT = 500
/** Assumed length of a key in bytes, to convert `batchSize` into a page size. */
const KEY_BYTES_GUESS = 32
const CURSOR_FORMAT = /^1:([^:]+):(\d{1,6}):(\d{1,2})$/

/** Buckets per partition. A scan's cursor lies between two buckets. */
export const SCAN_BUCKETS = 64

/** The keys of one or more whole buckets. */
export interface ScanPage {
  /** The next bucket to read; 64 when the partition is finished. */
  readonly nextBucket: number
  /** The keys as they are stored, including the client's prefix. */
  readonly keys: readonly string[]
}

/** Requests one page. */
export type FetchPage = (
  partition: number,
  bucket: number,
  pattern: Uint8Array,
  bytesMax: number,
) => Promise<ScanPage>

interface PageRequest {
  readonly partition: number
  readonly page: Promise<ScanPage>
}

/**
 * Starts a scan. A scan has no single promise to measure, so metrics and traces count each page as a call.
 * @throws CacheError INVALID_ARGUMENT
 */
export function scan(calls: RegionCalls, pattern: string, uncheckedOptions: ScanOptions | undefined): Scan {
  try {
    const options = calls.core.options.check('scan', uncheckedOptions)
    const fetchPage = createPageFetcher(calls, 'scan', options)
    return new Scan(
      calls,
      (...args) => calls.enter('scan', undefined, options, () => fetchPage(...args)),
      pattern,
      options,
    )
  } catch (error) {
    throw withStackAbove(calls.failure(error, 'scan'), scan)
  }
}

export async function allKeys(
  calls: RegionCalls,
  pattern: string,
  options: ScanOptions | undefined,
): Promise<string[]> {
  const keys: string[] = []
  for await (const key of new Scan(calls, createPageFetcher(calls, 'keys', options), pattern, options))
    keys.push(key)
  return keys
}

/**
 * Returns the function that requests pages.
 * @param thorough if given, pages also list stale entries and keys that are being loaded
 */
export function createPageFetcher(
  calls: RegionCalls,
  method: string,
  options: ScanOptions | undefined,
  thorough?: { readonly readKind: number },
): FetchPage {
  const { core, region } = calls
  const { readKind } = thorough ?? calls
  const flags = (readKind << 2) | (thorough === undefined ? 0 : Flag.stale)
  const fetchPage: FetchPage = (partition, bucket, pattern, bytesMax) =>
    calls.request(
      {
        operation: method,
        opcode: Opcode.scan,
        readKind,
        region,
        at: partition,
        flags,
        write(w) {
          w.varint(bucket)
          w.varint(bytesMax)
          w.blob(pattern)
        },
        read: (r) => readPage(r, bucket),
      },
      options,
    )
  // Wait for values that `getOrSet` with `returnEarly` is still storing, because their keys belong in the result. A
  // thorough scan need not wait, since it lists keys that are being loaded.
  const { backgroundStores: stores } = core.order.of(region)
  if (thorough !== undefined || stores.size === 0) return fetchPage
  const storesDone = Promise.all(stores)
  return (...args) => storesDone.then(() => fetchPage(...args))
}

function readPage(r: ByteReader, firstBucket: number): ScanPage {
  const nextBucket = r.varint()
  const count = r.varint()
  if (nextBucket <= firstBucket || nextBucket > SCAN_BUCKETS || count > r.remaining)
    throw new CacheError('PROTOCOL_ERROR', 'a scan returned an invalid page')
  const keys: string[] = []
  for (let i = 0; i < count; i++) keys.push(r.text())
  return { nextBucket, keys }
}

/** The keys that match a pattern. Iterate once, with `for await`. */
export class Scan implements AsyncIterable<string> {
  readonly #region: RegionHandle
  readonly #calls: RegionCalls
  readonly #options: ScanOptions | undefined
  readonly #fetchPage: FetchPage
  readonly #pattern: Uint8Array
  readonly #bytesMax: number
  /** Where the current page starts. Partitions are counted from the first partition of the region's placement group. */
  #partition = 0
  #bucket = 0

  /** @throws CacheError INVALID_ARGUMENT when the pattern or an option is invalid. */
  constructor(calls: RegionCalls, fetchPage: FetchPage, pattern: string, options: ScanOptions | undefined) {
    const { region } = calls
    this.#region = region
    this.#calls = calls
    this.#options = options
    this.#fetchPage = fetchPage
    this.#pattern = encodePattern(region.prefix, pattern)
    const batchSize = integerIn(options?.batchSize ?? BATCH_SIZE_DEFAULT, 'batchSize', 1, 10_000)
    this.#bytesMax = batchSize * KEY_BYTES_GUESS
    if (options?.cursor !== undefined) this.#setCursor(options.cursor)
  }

  /** The current position. Pass it as `cursor` to continue with a later scan. */
  get cursor(): string {
    return `1:${encodeURIComponent(this.#region.name)}:${this.#partition}:${this.#bucket}`
  }

  /** The part of the region that lies before the cursor, 0 to 1. */
  get share(): number {
    const partitions = this.#partition + this.#bucket / SCAN_BUCKETS
    return partitions === 0 ? 0 : Math.min(1, partitions / this.#group().partitionCount)
  }

  async *[Symbol.asyncIterator](): AsyncIterator<string> {
    if (!this.#calls.core.router.hasTopology) await this.#calls.locate('scan', this.#options)
    const group = this.#group()
    if (this.#partition > group.partitionCount) throw invalidCursorError()
    const requests: PageRequest[] = []
    let nextPartition = this.#partition
    let bucket = this.#bucket
    for (;;) {
      while (requests.length < CONCURRENT_PAGES && nextPartition < group.partitionCount) {
        requests.push(this.#requestPage(group, nextPartition++, bucket))
        bucket = 0
      }
      const request = requests.shift()
      if (request === undefined) return
      // The request may have failed before anything awaited it, so the error gets the caller's stack trace here.
      const page = await request.page.catch((error: unknown) => toCacheError(error))
      if (page instanceof CacheError) return await rejectWithCallers(page)
      for (const storedKey of page.keys) yield storedKey.slice(this.#region.prefix.length)
      if (page.nextBucket < SCAN_BUCKETS) {
        this.#bucket = page.nextBucket
        requests.unshift(this.#requestPage(group, request.partition, page.nextBucket))
      } else {
        this.#partition = request.partition + 1
        this.#bucket = 0
      }
    }
  }

  #group(): GroupRecord {
    return this.#region.group(this.#calls.core.router.topology)
  }

  #requestPage(group: GroupRecord, partition: number, bucket: number): PageRequest {
    const page = this.#fetchPage(group.firstPartition + partition, bucket, this.#pattern, this.#bytesMax)
    // A page that is never read must not cause an unhandled rejection.
    page.catch(() => {})
    return { partition, page }
  }

  #setCursor(cursor: string): void {
    const match = CURSOR_FORMAT.exec(String(cursor))
    const bucket = Number(match?.[3])
    if (match === null || match[1] !== encodeURIComponent(this.#region.name) || bucket >= SCAN_BUCKETS) {
      throw invalidCursorError()
    }
    this.#partition = Number(match[2])
    this.#bucket = bucket
  }
}

/** The pattern for stored keys: the escaped prefix, then the caller's pattern. */
export function encodePattern(prefix: string, pattern: string): Uint8Array {
  if (typeof pattern !== 'string' || pattern === '') {
    throw invalidArgument("a pattern must be a string such as 'user:*'")
  }
  const prefixedPattern = escapeGlob(prefix) + pattern
  const bytes = Buffer.from(prefixedPattern, 'utf8')
  if (bytes.length > KEY_BYTES_MAX) {
    throw invalidArgument(`the pattern takes more than ${KEY_BYTES_MAX} bytes, prefix included`)
  }
  return bytes
}

function invalidCursorError(): CacheError {
  return invalidArgument('cursor is not one that a scan of this region returned')
}
