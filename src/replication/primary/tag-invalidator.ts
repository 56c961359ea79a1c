/**
 * Invalidates tags in many partitions of this node (docs/internals/replication.md, "Tags").
 *
 * It first marks the tags, which ends loads and affects reads that name them (R122). Then it visits the partitions whose
 * filters may have a tag, and logs the invalidation only where a stored entry carries it (R123). So a tag of two entries
 * costs two records, whatever the number of partitions.
 */

import { type EntryIndex, Freshness, type StampScope } from '../../engine/engine.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { hasSeen } from '../../wire/site-changes.ts'
import type { Announcement } from '../../wire/site-requests.ts'
import { EffectKind, writeInvalidation } from '../log/effects.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { SearchRequest } from './coverage.ts'
import { Searches, type SearchesParts, type Visit } from './searches.ts'
import type { ServedPartition, ServedPartitions } from './served-partitions.ts'
import type { TagSweeps } from './tag-sweeps.ts'

export interface TagInvalidatorParts extends SearchesParts {
  readonly log: ReplicationLog
  readonly tagSweeps: TagSweeps
}

export interface TagRequest extends SearchRequest {
  readonly tags: readonly Uint8Array[]
  /** How long the entries stay as stale ones at most; 0: not at all. */
  readonly staleMs: number
  /** The keys that the caller may delete; undefined: all. */
  readonly scopes: readonly StampScope[] | undefined
  /** @throws CacheError if the caller may not delete the entry. Undefined: it may delete all */
  readonly require: ((entry: EntryIndex) => void) | undefined
  /** In a region with other sites. */
  readonly announcement: Announcement | undefined
}

/** Most records of one visit. */
const MATCHES_PER_VISIT = 8
/** With more tags, reading all filters at once would take too long for a slice. */
const FILTERED_TAGS_MAX = 32

export class TagInvalidator {
  readonly #parts: TagInvalidatorParts
  readonly #searches: Searches
  readonly #findsStale: boolean

  constructor(parts: TagInvalidatorParts) {
    this.#parts = parts
    this.#searches = new Searches(parts)
    this.#findsStale = keeps(parts.brokenRules, 'search-finds-stale')
  }

  /** @throws CacheError OVERLOADED */
  invalidate(request: TagRequest): void {
    const { engine } = this.#parts
    const hashes = request.tags.map((tag) => engine.hashTag(request.region.regionId, tag, 0, tag.length))
    this.#searches.add(request, this.#visitor(request, hashes), (partitions) =>
      this.#begin(request, hashes, partitions),
    )
  }

  close(): void {
    this.#searches.close()
  }

  /** Marks the tags. @returns the partitions that may need a record */
  #begin(
    request: TagRequest,
    hashes: readonly number[],
    { all, numbers }: ServedPartitions,
  ): readonly ServedPartition[] {
    const { engine, clock, curves } = this.#parts
    engine.invalidationStamps.mark(hashes, request.staleMs, clock.monotonicMs(), request.scopes)
    for (const hash of hashes) curves.invalidated(request.region.regionId, hash)
    request.outcome.applied = true
    if (request.outcome.invalidationStamp !== undefined)
      request.outcome.invalidationStamp = engine.invalidationStamps.highest
    if (request.announcement !== undefined || hashes.length > FILTERED_TAGS_MAX) return all
    return engine.tags.select(numbers, hashes).map((at) => all[at] as ServedPartition)
  }

  #visitor(request: TagRequest, hashes: readonly number[]): Visit {
    const { engine, tagSweeps } = this.#parts
    const { tags } = request
    let [visited, next, isFound] = [-1, 0, false]
    return (replica) => {
      if (replica.partition !== visited) {
        visited = replica.partition
        next = 0
        isFound = false
      }
      const travels = this.#isOvertaken(replica, request)
      for (let matches = 0; next < tags.length; next++) {
        const tag = tags[next] as Uint8Array
        const mayMatch = engine.tags.mayHave(visited, hashes[next] as number)
        const isUnknown = mayMatch && !engine.tags.awaitIndex(visited)
        // A new primary logs the invalidation in any case, unless each entry has to be checked first.
        if (isUnknown && request.require !== undefined) return 'again'
        const isMatch = isUnknown || (mayMatch && this.#matches(replica, request, tag))
        if (!isMatch && !travels) continue
        if (matches++ === MATCHES_PER_VISIT || !tagSweeps.makeRoom(replica)) return 'again'
        this.#log(replica, request, tag, travels)
        isFound = true
      }
      return isFound ? 'found' : 'none'
    }
  }

  /** Whether an older entry may have been copied to other sites since the announcement, as if it had seen it (X12). */
  #isOvertaken(replica: Replica, { region, announcement }: TagRequest): boolean {
    if (announcement === undefined) return false
    const { seenByCopy } = this.#parts.links.horizon(replica, region.regionId, false)
    return hasSeen(seenByCopy, announcement.site, announcement.position)
  }

  /** Stale and hidden entries count: they may have to end sooner. @throws what `require` throws */
  #matches(replica: Replica, { region, require }: TagRequest, tag: Uint8Array): boolean {
    const { engine, log } = this.#parts
    const { entries, next } =
      require === undefined
        ? engine.tags.page(replica.partition, region.regionId, tag, 0, 1)
        : { entries: engine.tags.find(replica.partition, region.regionId, tag), next: undefined }
    // A record that hides nothing costs less than a search through many removed entries.
    if (entries.length === 0) return next !== undefined
    const nowMs = log.timeMs(replica)
    if (require !== undefined)
      for (const entry of entries) if (engine.freshness(entry, nowMs) !== Freshness.gone) require(entry)
    return entries.some((entry) => this.#findsStale || engine.isFresh(entry, nowMs))
  }

  #log(replica: Replica, { region, staleMs }: TagRequest, tag: Uint8Array, travels: boolean): void {
    const { log, shipping, tagSweeps } = this.#parts
    const nowMs = log.timeMs(replica)
    const settled = tagSweeps.settled(replica)
    log.effect.clear()
    if (travels) log.notes.own(log.effect, replica.partition, region.regionId, 'tag')
    writeInvalidation(
      log.effect,
      EffectKind.tagMatched,
      undefined,
      region.regionId,
      tag,
      nowMs,
      staleMs,
      settled,
    )
    shipping.append(replica, undefined, nowMs, undefined)
    tagSweeps.begin(replica)
  }
}
