/**
 * What this process has last read or rendered, for the time in which the cluster is away. Without ringcache, an instance would
 * answer from such copies, also while its data source is down.
 *
 * Invariants:
 * - A copy is used only after a read of the cluster has failed, and only as a stale result. So Next.js renders it again at once.
 * - It is not used after the cluster has answered with a miss, nor after this process has made or heard of an invalidation
 *   of one of its tags.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type Durations, EVERY_RESULT, staleMsOf } from './invalidations.ts'
import { RECENT_MAX, Recent, RecentBytes } from './recent.ts'
import type { Result } from './results.ts'

interface Copy extends Result<unknown> {
  /** The monotonic time before which the result has missed no invalidation. */
  readonly sinceMs: number
  readonly bytes: number
}

/** The last invalidation of a tag, and from when it allows no stale result. */
interface Invalidation {
  readonly atMs: number
  readonly goneMs: number
}

export class Copies {
  readonly #clock: Clock
  readonly #copies = new RecentBytes<Copy>()
  /** Apart, so that an invalidation with a profile does not replace one without. */
  readonly #expired = new Recent<Invalidation>()
  readonly #stale = new Recent<Invalidation>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Nothing is kept before this call. */
  allow(bytes: number): void {
    this.#copies.bytesMax = bytes
  }

  keep(key: string, { value, tags }: Result<unknown>, sinceMs: number): void {
    if (this.#copies.bytesMax > 0)
      this.#copies.set(key, { value, tags, sinceMs, bytes: bytesOf([key, value, tags], new Set()) })
  }

  drop(key: string): void {
    this.#copies.delete(key)
  }

  note(tags: readonly string[], durations: Durations | undefined): void {
    const atMs = this.#clock.monotonicMs()
    const goneMs = atMs + staleMsOf(durations)
    for (const tag of tags) (goneMs === atMs ? this.#expired : this.#stale).set(tag, { atMs, goneMs })
  }

  find<T>(key: string, furtherTags: readonly string[]): Result<T> | undefined {
    const copy = this.#copies.get(key)
    if (copy === undefined) return undefined
    const nowMs = this.#clock.monotonicMs()
    for (const table of [this.#expired, this.#stale]) {
      const [oldest] = table.values()
      // A full table may have dropped one of the tags.
      if (table.size >= RECENT_MAX && oldest !== undefined && oldest.atMs >= copy.sinceMs) return undefined
      for (const tag of [EVERY_RESULT, ...copy.tags, ...furtherTags]) {
        const last = table.get(tag)
        if (last !== undefined && last.atMs >= copy.sinceMs && last.goneMs <= nowMs) return undefined
      }
    }
    return { value: copy.value as T, tags: copy.tags }
  }
}

/** An estimate. A view keeps its whole buffer alive. */
function bytesOf(value: unknown, buffers: Set<ArrayBufferLike>): number {
  if (typeof value === 'string') return 16 + value.length
  if (typeof value !== 'object' || value === null) return 8
  if (ArrayBuffer.isView(value)) {
    const isCounted = buffers.has(value.buffer)
    buffers.add(value.buffer)
    return 100 + (isCounted ? 0 : value.buffer.byteLength)
  }
  let bytes = 48
  for (const member of value instanceof Map ? value : Object.values(value)) bytes += bytesOf(member, buffers)
  return bytes
}
