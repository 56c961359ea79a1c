/**
 * Handles the requests that visit many partitions of a node: INVALIDATE_TAGS, INVALIDATE_ANNOUNCED, FIND_PATTERN,
 * FIND_PREFIX and STAMPS. Each becomes a search (features/tags/searches.ts) that is limited by the caller's permissions. A
 * search goes on after the request's frame and `Operation` are reused, so it gets copies of their data.
 *
 * If a region is shared with other sites (clusters), a client first announces an invalidation to them, and then sends
 * the announcement along with INVALIDATE_ANNOUNCED.
 */

import { type Engine, type EntryIndex, Freshness } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { durabilityOf } from '../../replication/primary/write-admission.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import { reservedEntryError } from '../../replication/state/regions/reserved-entries.ts'
import { May } from '../../security/access.ts'
import type { CallerAccess } from '../../server/caller-access.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import { unknownRegion } from '../../server/replica-access.ts'
import { Opcode, type Operation, TTL_MS_MAX, tagViews } from '../../wire/operations.ts'
import { AskedLists } from '../../wire/searches.ts'
import { ANNOUNCEMENT, type Announcement, decode } from '../../wire/site-requests.ts'
import type { FillLeases } from '../loading/fill-leases.ts'
import type { Links } from '../sites/links.ts'
import type { TagStream } from '../sites/tag-stream.ts'
import type { SearchRequest } from './coverage.ts'
import type { Searches, Visit } from './searches.ts'
import type { TagInvalidator } from './tag-invalidator.ts'

/**
 * How far an announced invalidation stamp (a Lamport timestamp) may exceed the highest stamp of this node. Nodes never
 * differ that much, so a higher stamp is refused as invalid.
 */
const STAMP_LEAD_MAX = 2 ** 24
const HASH_END = 2 ** 32
/** One step of a search reads whole pages of the index until it has this many entries. */
const ENTRIES_PER_VISIT = 512

export interface SearchRequestsPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  /** The queue of requests that scan partitions for keys. Scans are slow, so tag invalidations have another queue. */
  readonly keySearches: Searches
  readonly tagInvalidator: TagInvalidator
  readonly fillLeases: FillLeases
  readonly links: Links
  readonly tagStream: TagStream
  readonly brokenRules: BrokenRules | undefined
}

export class SearchRequests {
  readonly #ports: SearchRequestsPorts
  readonly #engine: Engine
  readonly #keyBuffer = new ByteWriter(256)
  readonly #partitionLists = new AskedLists()
  // The following flags are false only in tests that break their rules.
  readonly #checksGrants: boolean
  readonly #scopesInvalidationStamps: boolean

  constructor(ports: SearchRequestsPorts) {
    const { brokenRules } = ports
    this.#ports = ports
    this.#engine = ports.engine
    this.#checksGrants = isRuleEnabled(brokenRules, 'invalidation-within-grants')
    this.#scopesInvalidationStamps = isRuleEnabled(brokenRules, 'mark-within-grants')
  }

  /** @throws CacheError when it is refused: nothing happened */
  execute({ op, body, requestId, sink, timeoutMs, access }: OperationContext): void {
    const { topology } = this.#ports.replicator
    const region = this.#ports.replicator.region(op.regionId)
    if (region === undefined || topology === undefined) throw unknownRegion(op.regionId)
    const request: SearchRequest = {
      region,
      durability: durabilityOf(op.durability, region),
      partitions: this.#partitionLists.read(op, body, topology.partitions.length),
      outcome: new Outcome(sink, requestId, op.opcode, this.#ports.clock.monotonicMs() + timeoutMs),
    }
    if (op.opcode === Opcode.stamps) {
      this.#answerHighestStamp(request)
      return
    }
    const link = this.#ports.links.get(op.regionId)
    const sendsToSites = link?.sends === true
    if (op.opcode === Opcode.findPattern || op.opcode === Opcode.findPrefix) {
      // Other sites may hold matching keys in any partition, so every partition is reported as a match (X1).
      const matchesAllPartitions = sendsToSites && op.opcode === Opcode.findPrefix
      this.#ports.keySearches.add(
        request,
        matchesAllPartitions ? () => 'found' : this.#keyVisitor(op, body, access),
      )
      return
    }
    request.outcome.invalidationStamp = 0
    const announcement =
      op.opcode === Opcode.invalidateAnnounced
        ? decode(ANNOUNCEMENT, body.subarray(op.patternStart, op.patternEnd))
        : undefined
    const isImported = announcement !== undefined && this.#adoptAnnouncement(op, announcement, access)
    if (isImported && op.tagCount === 0) {
      const { keySearches, tagStream, links } = this.#ports
      keySearches.add(request, tagStream.createClearVisit(links.require(op.regionId)))
      return
    }
    // This client does not know of the other sites yet. The error makes it fall back on INVALIDATE, which each
    // partition forwards to those sites.
    if (op.opcode === Opcode.invalidateTags && sendsToSites)
      throw new CacheError('UNSUPPORTED', 'the region has other sites: use ANNOUNCE or INVALIDATE')
    if (op.tagCount === 0) throw invalidArgument('no tag to invalidate')
    this.#ports.tagInvalidator.invalidate({
      // The fields are listed, because `...request` would take several times as long.
      region,
      durability: request.durability,
      partitions: request.partitions,
      outcome: request.outcome,
      bytes: op.tagsEnd - op.tagsStart,
      tags: tagViews(op, body).map((tag) => new Uint8Array(tag)),
      staleMs: Math.min(op.graceMs, TTL_MS_MAX),
      scopes: this.#scopesInvalidationStamps ? access.keys(op.regionId)?.where(May.delete) : undefined,
      require: isImported ? undefined : this.#deletePermissionCheck(op, access),
      announcement: sendsToSites ? announcement : undefined,
    })
  }

  /** The search visits no partition. Its confirmation round brings the stamp to the next primaries (R125). */
  #answerHighestStamp(request: SearchRequest): void {
    request.outcome.invalidationStamp = this.#engine.invalidationStamps.highest
    this.#ports.keySearches.add(
      request,
      () => 'none',
      () => [],
    )
  }

  /**
   * Adopts the invalidation stamp and the position with which an invalidation was announced to the sites (X11).
   * @returns whether the invalidation comes from another site
   */
  #adoptAnnouncement(
    op: Operation,
    { site, position, invalidationStamp }: Announcement,
    access: CallerAccess,
  ): boolean {
    const link = this.#ports.links.get(op.regionId)
    // If the announcing site has left the region's sites since, the invalidation is treated as a local one.
    const isImported = link?.sender(site) !== undefined && site !== link.self.id
    if (isImported && ((access.keys(op.regionId)?.everywhere ?? May.write) & May.write) === 0) {
      const why = 'invalidating tags for another site needs `write` on the whole region'
      throw access.recordRefusal(new CacheError('PERMISSION_DENIED', why))
    }
    if (invalidationStamp > this.#engine.invalidationStamps.highest + STAMP_LEAD_MAX)
      throw invalidArgument(`no tag has the mark ${invalidationStamp}`)
    this.#engine.invalidationStamps.observeStamp(invalidationStamp)
    link?.advanceTagsSeen(site, position)
    return isImported
  }

  /** The check that the caller may delete an entry (R131); undefined if it may delete all. */
  #deletePermissionCheck(
    { regionId, roles }: Operation,
    access: CallerAccess,
  ): ((entry: EntryIndex) => void) | undefined {
    const engine = this.#engine
    const grants = access.keys(regionId)
    const isLimited = grants !== undefined && (grants.everywhere & May.delete) === 0 && this.#checksGrants
    // An entry that gets reserved for roles from now on is newer than the request, so it needs no check.
    if (!isLimited && (roles === undefined || !engine.hasReserved)) return undefined
    return (entry) => {
      if (!engine.admits(entry, roles)) throw reservedEntryError('some of the entries with these tags are')
      const key = this.#keyOf(entry)
      if (!isLimited || grants.allow(May.delete, key.bytes, 0, key.length)) return
      // The error names no key, because the caller may not be allowed to know the key.
      throw access.recordRefusal(
        new CacheError(
          'PERMISSION_DENIED',
          'entries that this caller may not delete carry one of these tags: grant it `delete` on their keys, or give them other tags. Entries that it may delete may be invalidated already',
        ),
      )
    }
  }

  /**
   * Returns a function that checks whether a partition has a matching key, so that the client can skip the other
   * partitions in its SCAN or CLEAR. Keys that are being loaded count too. They are checked first, because a load that
   * ends during the search could store its entry on a page that was already read.
   */
  #keyVisitor(op: Operation, body: Uint8Array, access: CallerAccess): Visit {
    const engine = this.#engine
    const { regionId, roles } = op
    const isPattern = op.opcode === Opcode.findPattern
    const matches = keyMatcher(op, body, access)
    let [currentPartition, hash] = [-1, 0]
    return (replica, isLate) => {
      if (replica.partition !== currentPartition) {
        currentPartition = replica.partition
        hash = 0
        const loads = this.#ports.fillLeases.keysBeingLoaded(currentPartition, regionId)
        if (loads.some(({ key }) => matches(key, key.length))) return 'found'
      }
      const entries: EntryIndex[] = []
      while (hash < HASH_END && entries.length < ENTRIES_PER_VISIT)
        hash = engine.collectFrom(currentPartition, hash, entries)
      const nowMs = this.#ports.replicator.timeMs(replica)
      for (const entry of entries) {
        if (engine.regionId(entry) !== regionId) continue
        const key = this.#keyOf(entry)
        if (!matches(key.bytes, key.length)) continue
        if (!isPattern || (engine.freshness(entry, nowMs) !== Freshness.gone && engine.admits(entry, roles)))
          return 'found'
      }
      // A partition that takes too long is reported as a match. The client then reads it page by page.
      return hash >= HASH_END ? 'none' : isLate ? 'found' : 'again'
    }
  }

  /** Copies the entry's key into a shared buffer, which is valid until the next call. */
  #keyOf(entry: EntryIndex): ByteWriter {
    this.#keyBuffer.clear()
    this.#engine.copyKey(entry, this.#keyBuffer)
    return this.#keyBuffer
  }
}

function keyMatcher(
  op: Operation,
  body: Uint8Array,
  access: CallerAccess,
): (key: Uint8Array, length: number) => boolean {
  const patternOrPrefix = new Uint8Array(body.subarray(op.patternStart, op.patternEnd))
  if (op.opcode === Opcode.findPrefix)
    return (key, length) =>
      length >= patternOrPrefix.length && patternOrPrefix.every((byte, at) => key[at] === byte)
  const glob = new Glob(patternOrPrefix)
  const grants = access.keys(op.regionId)
  return (key, length) => glob.matches(key, 0, length) && grants?.allow(May.read, key, 0, length) !== false
}
