/**
 * The handler of `'use cache'`: one of `cacheHandlers`. The keys of Next.js contain the build and the arguments of the call.
 *
 * Nothing links a `set` to the `get` before it but the key and the time at which the render began. So the process remembers
 * one start record for each key, and uses it only for a render that began later.
 */

import type { Durations } from './invalidations.ts'
import { digest } from './names.ts'
import type { NextPorts } from './ports.ts'
import { RECENT_MAX, RecentBytes } from './recent.ts'
import { type Hit, MADE_OF_STALE, RENDER_MS_MAX, type Results, type Start } from './results.ts'

export interface UseCacheEntry {
  value: ReadableStream<Uint8Array>
  tags: string[]
  /** When the render began, in milliseconds since the Unix epoch. */
  timestamp: number
  /** Seconds, as `revalidate` and `expire`. */
  stale: number
  revalidate: number
  expire: number
}

export interface UseCacheHandler {
  get(key: string, softTags: string[]): Promise<UseCacheEntry | undefined>
  set(key: string, pendingEntry: Promise<UseCacheEntry>): Promise<void>
  refreshTags(): Promise<void>
  getExpiration(tags: string[]): Promise<number>
  updateTags(tags: string[], durations?: Durations): Promise<void>
}

type Value = Omit<UseCacheEntry, 'value' | 'tags'> & { readonly bytes: Uint8Array }

/** What the last read of a key has prepared for a render. */
interface Prepared {
  /** Undefined if it could not be written. */
  readonly start: Start | undefined
  /** The record was written for a render that has not ended. Later misses leave it, or no slow render would be stored. */
  readonly isUnused: boolean
  readonly softTags: readonly string[]
  /** When the first render since that read ended. One that begins later has had no read, as for the key of root params. */
  readonly usedMs?: number
}

/** The least that a read counts for. Soft tags hold the path of the request, so they may take more. */
const PREPARED_BYTES = 2048

export function createUseCacheHandler(results: Results, { clock, timeOriginMs }: NextPorts): UseCacheHandler {
  const prepared = new RecentBytes<Prepared & { readonly setMs: number; readonly bytes: number }>()
  prepared.bytesMax = RECENT_MAX * PREPARED_BYTES
  const writes = new Map<string, Promise<void>>()

  function remember(key: string, known: Prepared): void {
    const tagBytes = known.softTags.reduce((sum, tag) => sum + 32 + 2 * tag.length, 0)
    prepared.set(key, { ...known, setMs: clock.monotonicMs(), bytes: Math.max(PREPARED_BYTES, tagBytes) })
  }

  /** Whether the reads since then have pushed out all earlier ones. */
  function hasForgotten(atMs: number): boolean {
    const [oldest] = prepared.values()
    return prepared.hasOverflowed && oldest !== undefined && oldest.setMs >= atMs
  }

  async function prepareRender(key: string, hit: Hit<Value> | undefined, softTags: string[]): Promise<void> {
    const { start, isUnused = false } = prepared.get(key) ?? {}
    if (hit?.isStale === false && hit.start?.key !== start?.key) {
      // Next.js may still find the entry too old.
      remember(key, { start: hit.start, isUnused: false, softTags })
      return
    }
    const isAwaited = isUnused && start !== undefined && clock.monotonicMs() - start.knownMs < RENDER_MS_MAX
    if (hit?.isStale === false || isAwaited) remember(key, { start, isUnused, softTags })
    else remember(key, { start: await results.begin(), isUnused: true, softTags })
  }

  async function write(key: string, pendingEntry: Promise<UseCacheEntry>): Promise<void> {
    const rendered = await read(pendingEntry)
    if (rendered === undefined) return
    const beganMs = rendered.value.timestamp - timeOriginMs
    results.copies.keep(key, rendered, beganMs)
    const known = prepared.get(key)
    if (known === undefined) {
      // Others may have joined a render whose read was forgotten.
      if (hasForgotten(beganMs)) await results.checkShared(undefined, rendered.tags, [])
      return
    }
    const { softTags, usedMs } = known
    // Nobody has joined such a render: Next.js does not read a key while it shares a call for it.
    if (known.start !== undefined && known.start.knownMs > beganMs) return
    if (usedMs !== undefined && beganMs > usedMs) return
    remember(key, { ...known, isUnused: false, usedMs: usedMs ?? clock.monotonicMs() })
    // The record of a hit may be known for long. What was outdated before the render began is no part of it.
    const start = known.start && { key: known.start.key, knownMs: beganMs }
    await Promise.all([
      start !== undefined && results.write(key, start, rendered, rendered.value.expire, softTags),
      results.checkShared(start, rendered.tags, softTags),
    ])
    // Other requests can join the call until `set` resolves.
    await results.checkShared(start, rendered.tags, softTags)
  }

  return {
    async get(nextKey, softTags) {
      const key = keyOf(nextKey)
      await writes.get(key)
      const hit = await results.read<Value>(key, softTags)
      await prepareRender(key, hit, softTags)
      if (hit === undefined) return undefined
      const { bytes, ...times } = hit.value
      const entry = { ...times, tags: [...hit.tags], value: streamOf(bytes) }
      if (!hit.isStale) return entry
      // Renders that have joined this read inherit the tags and `revalidate`, so that must be valid for a page.
      return {
        ...entry,
        tags: [...hit.tags, MADE_OF_STALE],
        revalidate: Math.min(times.revalidate, 1),
        timestamp: Math.min(times.timestamp, timeOriginMs + clock.monotonicMs() - 1001),
      }
    },
    async set(nextKey, pendingEntry) {
      const key = keyOf(nextKey)
      const written = write(key, pendingEntry)
      writes.set(key, written)
      await written
      if (writes.get(key) === written) writes.delete(key)
    },
    refreshTags: async () => {},
    // Tells Next.js that `get` checks the soft tags.
    getExpiration: async () => Infinity,
    updateTags: (tags, durations) => results.invalidate(tags, durations),
  }
}

function keyOf(nextKey: string): string {
  return `next:use-cache:${digest(nextKey)}`
}

/** Returns undefined if the render failed, which Next.js reports itself. */
async function read(
  pendingEntry: Promise<UseCacheEntry>,
): Promise<{ value: Value; tags: string[] } | undefined> {
  try {
    const { value, tags, timestamp, stale, revalidate, expire } = await pendingEntry
    const chunks: Uint8Array[] = []
    for await (const chunk of value) chunks.push(chunk)
    return { value: { bytes: Buffer.concat(chunks), timestamp, stale, revalidate, expire }, tags }
  } catch {
    return undefined
  }
}

function streamOf(bytes: Uint8Array): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      // A copy: a byte stream further on detaches the buffer, which other values may share.
      controller.enqueue(new Uint8Array(bytes))
      controller.close()
    },
  })
}
