/**
 * The cache handler for `'use cache'`, for the Next.js option `cacheHandlers`. The keys that Next.js passes already
 * contain the build and the arguments of the call.
 *
 * Each `set` needs the start record that the preceding `get` obtained, a marker entry that detects invalidations during
 * the render (results.ts). The two calls can be matched only by the key and by the time at which the render began. The
 * process therefore remembers one start record per key, and uses it only for a render that began after the record was
 * written.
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
  /** The `stale` period of the entry's cache profile. Like `revalidate` and `expire`, it is given in seconds. */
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

/** The state that the last `get` of a key has left for the `set` that may follow. */
interface Prepared {
  /** The marker entry that detects invalidations during the render, or undefined if the entry could not be written. */
  readonly start: Start | undefined
  /**
   * Whether `start` belongs to a render that is still running. If so, later misses must not replace `start` with a
   * newer marker. A render is stored only if it began after its marker was written, so a slow render would never be
   * stored.
   */
  readonly isUnused: boolean
  readonly softTags: readonly string[]
  /**
   * The time at which the first render after the key's last `get` ended. A render that begins after this time is not
   * stored, because no `get` has prepared for it. Next.js starts such renders for the cache key that it uses for root
   * params.
   */
  readonly usedMs?: number
}

/**
 * Each entry of `prepared` counts as at least this many bytes towards the map's size limit. An entry can be larger,
 * because its `softTags` contain the request path.
 */
const PREPARED_BYTES = 2048

export function createUseCacheHandler(results: Results, { clock, timeOriginMs }: NextPorts): UseCacheHandler {
  const prepared = new RecentBytes<Prepared & { readonly setMs: number; readonly bytes: number }>()
  prepared.bytesMax = RECENT_MAX * PREPARED_BYTES
  const writes = new Map<string, Promise<void>>()

  function remember(key: string, known: Prepared): void {
    const tagBytes = known.softTags.reduce((sum, tag) => sum + 32 + 2 * tag.length, 0)
    prepared.set(key, { ...known, setMs: clock.monotonicMs(), bytes: Math.max(PREPARED_BYTES, tagBytes) })
  }

  /** Returns whether all reads from before `atMs` have been evicted from `prepared`. */
  function hasForgotten(atMs: number): boolean {
    const [oldest] = prepared.values()
    return prepared.hasOverflowed && oldest !== undefined && oldest.setMs >= atMs
  }

  async function prepareRender(key: string, hit: Hit<Value> | undefined, softTags: string[]): Promise<void> {
    const { start, isUnused = false } = prepared.get(key) ?? {}
    if (hit?.isStale === false && hit.start?.key !== start?.key) {
      // Prepare for a `set` even after a fresh hit, because Next.js may decide that the entry is due for revalidation
      // and render it again.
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
      // If the state of this render's `get` was evicted from `prepared`, the result cannot be validated. Treat the
      // result as invalidated, because other requests may be using it.
      if (hasForgotten(beganMs)) await results.checkShared(undefined, rendered.tags, [])
      return
    }
    const { softTags, usedMs } = known
    // Do not store a render that began before the `start` marker was written, because the marker cannot detect earlier
    // invalidations.
    //
    // There is no need to call `checkShared`, because no other request is using this render. The newer marker proves
    // that Next.js called `get` during the render, which it never does while it shares a render between requests.
    if (known.start !== undefined && known.start.knownMs > beganMs) return
    if (usedMs !== undefined && beganMs > usedMs) return
    remember(key, { ...known, isUnused: false, usedMs: usedMs ?? clock.monotonicMs() })
    // Set `knownMs` to the time at which this render began, even if the marker entry is much older. `results.write`
    // discards a render if a related result turned out to be outdated after `knownMs`. Results found outdated before
    // this render began are irrelevant, because the render cannot have used them.
    const start = known.start && { key: known.start.key, knownMs: beganMs }
    await Promise.all([
      start !== undefined && results.write(key, start, rendered, rendered.value.expire, softTags),
      results.checkShared(start, rendered.tags, softTags),
    ])
    // Check for invalidations again after the write, because Next.js keeps sharing the result with other requests until
    // `set` resolves.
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
      // Make Next.js refresh the stale entry by backdating it and lowering its `revalidate` period. The period is
      // lowered to 1 s rather than 0, because it must be valid for a page. Pages that use the entry inherit its period
      // and its tags.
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
    // Returning Infinity signals to Next.js that `get` checks the soft tags itself.
    getExpiration: async () => Infinity,
    updateTags: (tags, durations) => results.invalidate(tags, durations),
  }
}

function keyOf(nextKey: string): string {
  return `next:use-cache:${digest(nextKey)}`
}

/** Collects the output of a render. Returns undefined if the render failed, which Next.js reports itself. */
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
      // Enqueue a copy of the bytes. A downstream byte stream detaches the buffer that it receives, and the original
      // buffer may also hold other values.
      controller.enqueue(new Uint8Array(bytes))
      controller.close()
    },
  })
}
