/**
 * Keeps local copies of the results that this process has recently read or rendered, as a fallback for cluster outages.
 * The built-in cache of Next.js also keeps such copies, and serves them even while the data source is down.
 *
 * Invariants:
 * - A copy is used only after a read from the cluster has failed. The copy is returned as stale, so Next.js immediately
 *   renders the result again.
 * - A copy is not used after the cluster has reported a miss for its key.
 * - A copy is not used once this process knows that one of the copy's tags was invalidated.
 */

import { type PackedValue, packed } from '../../adapters/system/packed-value.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Result } from './entries.ts'
import { type Durations, EVERY_RESULT, staleMsOf } from './invalidations.ts'
import { spellingsOf } from './names.ts'
import { RECENT_MAX, Recent, RecentBytes } from './recent.ts'

/** The estimated memory of a copy in addition to its key and its result. */
const OVERHEAD_BYTES = 500

interface Copy {
  readonly result: PackedValue<Result<unknown>>
  /** The random id of the stored result, if the copy was read from the cluster. */
  readonly id: number | undefined
  /** A monotonic time at which the result was up to date. Only later invalidations affect this copy. */
  readonly sinceMs: number
  readonly bytes: number
}

/** The time of a tag's last invalidation (`atMs`), and the time from which stale results are forbidden (`goneMs`). */
interface Invalidation {
  readonly atMs: number
  readonly goneMs: number
}

export class Copies {
  readonly #clock: Clock
  readonly #copies = new RecentBytes<Copy>()
  /**
   * `#expired` holds the invalidations that forbid stale results. `#stale` holds the invalidations whose Next.js cache
   * profile allows stale results. The maps are separate, so that a lenient invalidation cannot overwrite a strict
   * invalidation.
   */
  readonly #expired = new Recent<Invalidation>()
  readonly #stale = new Recent<Invalidation>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Sets the memory limit for copies. No copies are kept before this call. */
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

  /**
   * Records that the tags were invalidated.
   * @param tags the tags in the form that `spellingsOf` returns
   */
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
      // A table at its size limit drops its oldest invalidations. Do not use the copy if a dropped invalidation could
      // be newer than the copy.
      if (table.size >= RECENT_MAX && oldest !== undefined && oldest.atMs >= copy.sinceMs) return undefined
      for (const tag of [EVERY_RESULT, ...result.tags, ...furtherTags].flatMap(spellingsOf)) {
        const last = table.get(tag)
        if (last !== undefined && last.atMs >= copy.sinceMs && last.goneMs <= nowMs) return undefined
      }
    }
    return result
  }
}
