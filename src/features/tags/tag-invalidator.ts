/**
 * Invalidates tags in many partitions of this node (docs/internals/features/tags.md).
 *
 * It first gives the tags a new invalidation stamp (a Lamport timestamp), which outdates running loads with these tags
 * and hides older entries from reads that name them (R122). Then it visits the partitions whose tag filters may contain
 * a tag, and logs the invalidation only where a stored entry carries it (R123). So a tag on two entries costs at most
 * two log records, whatever the number of partitions.
 */

import { type EntryIndex, Freshness, type StampScope } from '../../engine/engine.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { EffectKind, writeInvalidation } from '../../replication/log/effects.ts'
import type { ReplicationLog } from '../../replication/log/replication-log.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { hasSeen } from '../../wire/site-changes.ts'
import type { Announcement } from '../../wire/site-requests.ts'
import type { HitCurves } from '../inspection/hit-curves.ts'
import type { Links } from '../sites/links.ts'
import type { SearchRequest } from './coverage.ts'
import { Searches, type SearchesParts, type Visit } from './searches.ts'
import type { ServedPartition, ServedPartitions } from './served-partitions.ts'
import type { TagSweeps } from './tag-sweeps.ts'

export interface TagInvalidatorParts extends SearchesParts {
  readonly curves: HitCurves
  readonly links: Links
  readonly log: ReplicationLog
  readonly tagSweeps: TagSweeps
}

export interface TagRequest extends SearchRequest {
  readonly tags: readonly Uint8Array[]
  /** The longest time for which the entries remain readable as stale. With 0, they disappear at once. */
  readonly staleMs: number
  /** The keys that the caller may delete, or undefined if it may delete all keys. */
  readonly scopes: readonly StampScope[] | undefined
  /** Throws a CacheError if the caller may not delete the entry. Callers that may delete all entries need no check. */
  readonly require: ((entry: EntryIndex) => void) | undefined
  /** The log record that has announced this invalidation to other sites, if the region has any. */
  readonly announcement: Announcement | undefined
}

/** The most records that one visit of a partition logs before it lets other work run. */
const RECORDS_PER_VISIT = 8
/** Above this number of tags, all partitions are visited, because testing their filters at once would take too long. */
const FILTERED_TAGS_MAX = 32

export class TagInvalidator {
  readonly #parts: TagInvalidatorParts
  readonly #searches: Searches
  /** False only in tests that break the rule that stale entries are invalidated too. */
  readonly #findsStale: boolean

  constructor(parts: TagInvalidatorParts) {
    this.#parts = parts
    this.#searches = new Searches(parts)
    this.#findsStale = isRuleEnabled(parts.brokenRules, 'search-finds-stale')
  }

  /** @throws CacheError OVERLOADED */
  invalidate(request: TagRequest): void {
    const { engine } = this.#parts
    const tagHashes = request.tags.map((tag) => engine.hashTag(request.region.regionId, tag, 0, tag.length))
    this.#searches.add(request, this.#createVisit(request, tagHashes), (partitions) =>
      this.#stampAndSelectPartitions(request, tagHashes, partitions),
    )
  }

  close(): void {
    this.#searches.close()
  }

  /** Gives the tags their invalidation stamp, and returns the partitions that may need a log record. */
  #stampAndSelectPartitions(
    request: TagRequest,
    tagHashes: readonly number[],
    { all, numbers }: ServedPartitions,
  ): readonly ServedPartition[] {
    const { engine, clock, curves } = this.#parts
    engine.invalidationStamps.stampTags(tagHashes, request.staleMs, clock.monotonicMs(), request.scopes)
    for (const hash of tagHashes) curves.recordInvalidation(request.region.regionId, hash)
    request.outcome.applied = true
    if (request.outcome.invalidationStamp !== undefined)
      request.outcome.invalidationStamp = engine.invalidationStamps.highest
    if (request.announcement !== undefined || tagHashes.length > FILTERED_TAGS_MAX) return all
    return engine.tags.select(numbers, tagHashes).map((index) => all[index] as ServedPartition)
  }

  #createVisit(request: TagRequest, tagHashes: readonly number[]): Visit {
    const { engine, tagSweeps } = this.#parts
    const { tags } = request
    let [currentPartition, next, hasLogged] = [-1, 0, false]
    return (replica) => {
      if (replica.partition !== currentPartition) {
        currentPartition = replica.partition
        next = 0
        hasLogged = false
      }
      const isSentToSites = this.#wasCopiedSinceAnnouncement(replica, request)
      for (let recordCount = 0; next < tags.length; next++) {
        const tag = tags[next] as Uint8Array
        const mayMatch = engine.tags.mayHave(currentPartition, tagHashes[next] as number)
        const isIndexMissing = mayMatch && !engine.tags.awaitIndex(currentPartition)
        // A new primary that is still building its tag index logs the invalidation without looking for entries. It has
        // to wait for the index only if the caller's permission must be checked for each entry.
        if (isIndexMissing && request.require !== undefined) return 'again'
        const isMatch = isIndexMissing || (mayMatch && this.#mayHaveTaggedEntry(replica, request, tag))
        if (!isMatch && !isSentToSites) continue
        if (recordCount++ === RECORDS_PER_VISIT || !tagSweeps.makeRoom(replica)) return 'again'
        this.#logInvalidation(replica, request, tag, isSentToSites)
        hasLogged = true
      }
      return hasLogged ? 'found' : 'none'
    }
  }

  /**
   * Whether entries were copied to other sites after this invalidation was announced to them. Those sites would treat
   * the copies as newer than the invalidation, so this partition must send the invalidation again (X12).
   */
  #wasCopiedSinceAnnouncement(replica: Replica, { region, announcement }: TagRequest): boolean {
    if (announcement === undefined) return false
    const { tagsSeenAtLastCopy } = this.#parts.links.horizon(replica, region.regionId, false)
    return hasSeen(tagsSeenAtLastCopy, announcement.site, announcement.position)
  }

  /**
   * Whether an entry may carry the tag. Stale and hidden entries count, because this invalidation may end them sooner.
   * @throws CacheError if `require` refuses an entry
   */
  #mayHaveTaggedEntry(replica: Replica, { region, require }: TagRequest, tag: Uint8Array): boolean {
    const { engine, log } = this.#parts
    const { entries, next } =
      require === undefined
        ? engine.tags.page(replica.partition, region.regionId, tag, 0, 1)
        : { entries: engine.tags.find(replica.partition, region.regionId, tag), next: undefined }
    // An empty page that is not the last counts as a match, since a needless log record is cheaper than reading on.
    if (entries.length === 0) return next !== undefined
    const nowMs = log.timeMs(replica)
    if (require !== undefined)
      for (const entry of entries) if (engine.freshness(entry, nowMs) !== Freshness.gone) require(entry)
    return entries.some((entry) => this.#findsStale || engine.isFresh(entry, nowMs))
  }

  #logInvalidation(
    replica: Replica,
    { region, staleMs }: TagRequest,
    tag: Uint8Array,
    isSentToSites: boolean,
  ): void {
    const { log, shipping, tagSweeps } = this.#parts
    const nowMs = log.timeMs(replica)
    const sweptSequence = tagSweeps.sweptSequence(replica)
    log.effect.clear()
    if (isSentToSites)
      this.#parts.features.logExport.writeLocalNote(log.effect, replica.partition, region.regionId, 'tag')
    writeInvalidation(
      log.effect,
      EffectKind.tagMatched,
      undefined,
      region.regionId,
      tag,
      nowMs,
      staleMs,
      sweptSequence,
    )
    shipping.append(replica, undefined, nowMs, undefined)
    tagSweeps.begin(replica)
  }
}
