/**
 * What this process has last read or rendered, for the time in which the cluster is away. Without ringcache, an instance would
 * answer from such copies, also while its data source is down.
 *
 * Invariants:
 * - A copy is used only after a read of the cluster has failed, and only as a stale result. So Next.js renders it again at once.
 * - It is not used after the cluster has answered with a miss, nor after this process has made or heard of an invalidation
 *   of one of its tags.
 */

import { type PackedValue, packed } from '../../adapters/system/packed-value.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Result } from './entries.ts'
import { type Durations, EVERY_RESULT, staleMsOf } from './invalidations.ts'
import { spellingsOf } from './names.ts'
import { RECENT_MAX, Recent, RecentBytes } from './recent.ts'

/** What a copy takes besides its key and its result. */
const OVERHEAD_BYTES = 500

interface Copy {
  readonly result: PackedValue<Result<unknown>>
  /** That of the stored result, if it was read from the cluster. */
  readonly id: number | undefined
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
    if (bytes === 0) for (const key of this.#copies.keys()) this.drop(key)
  }

  keep(key: string, { value, tags }: Result<unknown>, sinceMs: number, id?: number): void {
    if (this.#copies.bytesMax === 0) return
    const known = this.#copies.get(key)
    const result = id !== undefined && id === known?.id ? known.result : packed({ value, tags })
    if (result === undefined) this.drop(key)
    else this.#copies.set(key, { result, id, sinceMs, bytes: OVERHEAD_BYTES + key.length + result.bytes })
  }

  drop(key: string): void {
    this.#copies.delete(key)
  }

  /** @param tags as `spellingsOf` returns them */
  note(tags: readonly string[], durations: Durations | undefined): void {
    const atMs = this.#clock.monotonicMs()
    const goneMs = atMs + staleMsOf(durations)
    for (const tag of tags) (goneMs === atMs ? this.#expired : this.#stale).set(tag, { atMs, goneMs })
  }

  find<T>(key: string, furtherTags: readonly string[]): Result<T> | undefined {
    const copy = this.#copies.get(key)
    if (copy === undefined) return undefined
    const result = copy.result.unpack() as Result<T>
    const nowMs = this.#clock.monotonicMs()
    for (const table of [this.#expired, this.#stale]) {
      const [oldest] = table.values()
      // A full table may have dropped one of the tags.
      if (table.size >= RECENT_MAX && oldest !== undefined && oldest.atMs >= copy.sinceMs) return undefined
      for (const tag of [EVERY_RESULT, ...result.tags, ...furtherTags].flatMap(spellingsOf)) {
        const last = table.get(tag)
        if (last !== undefined && last.atMs >= copy.sinceMs && last.goneMs <= nowMs) return undefined
      }
    }
    return result
  }
}
