/**
 * Carries out the operations of synchronizers, the processes that carry changes between sites (wire/site-requests.ts).
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { RoleTags } from '../../kernel/role-tags.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { EffectKind } from '../../replication/log/effects.ts'
import { isPresent } from '../../replication/primary/entry-condition.ts'
import { requireMinInSync, requireWritable } from '../../replication/primary/write-admission.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { Opcode, type Operation, TAG_BYTES_MAX, TTL_MS_MAX } from '../../wire/operations.ts'
import {
  ANNOUNCE_REQUEST,
  ANNOUNCEMENT,
  ANNOUNCEMENTS_ANSWER,
  ANNOUNCEMENTS_PLACE,
  COPY_ANSWER,
  COPY_REQUEST,
  type CopyRequest,
  decode,
  encodeAnswer,
  FEED_REQUEST,
  IMPORT_REQUEST,
  type ImportedSection,
  type ImportRequest,
  SITE_STATUS,
  TAG_IMPORT_ANSWER,
  TAG_IMPORT_REQUEST,
} from '../../wire/site-requests.ts'
import type { Searches } from '../tags/searches.ts'
import { Feeds } from './feeds.ts'
import type { Imports } from './imports.ts'
import type { Link } from './link.ts'
import type { SiteNotes } from './site-notes.ts'
import { writeEffectHead } from './site-notes.ts'
import type { StreamReaderPorts } from './stream-reader.ts'
import type { TagStream } from './tag-stream.ts'

export interface SiteRequestsPorts extends StreamReaderPorts {
  readonly notes: SiteNotes
  readonly imports: Imports
  readonly tagStream: TagStream
  /** The queue that applies changes from other sites to many partitions, in the order of their arrival. */
  readonly importSearches: Searches
  readonly scheduler: Scheduler
  /** The replica that the operation names. @throws CacheError when this node does not serve it */
  primaryOf(op: Operation): Replica
}

export class SiteRequests {
  readonly #ports: SiteRequestsPorts
  readonly #feeds: Feeds

  constructor(ports: SiteRequestsPorts) {
    this.#ports = ports
    this.#feeds = new Feeds(ports, ports.scheduler)
  }

  onClientDisconnected(stream: object): void {
    this.#feeds.onClientDisconnected(stream)
  }

  /** @throws CacheError when it is refused */
  execute({ op, body, requestId, sink, stream, timeoutMs, access }: OperationContext): void {
    const { replicator, clock } = this.#ports
    const answer = new Outcome(sink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    answer.applied = false
    if (op.opcode === Opcode.siteStatus) {
      const name = replicator.region(op.regionId)?.name
      answer.payload = encodeAnswer(
        SITE_STATUS,
        this.#ports.links.status().filter(({ region }) => region === name),
      )
      answer.complete()
      return
    }
    const replica = this.#ports.primaryOf(op)
    if (op.opcode === Opcode.announce && !this.#ports.notes.sends(op.regionId))
      throw new CacheError('UNSUPPORTED', 'the changes of this region do not travel: use INVALIDATE_TAGS')
    const link = this.#ports.links.require(op.regionId)
    // The request is copied, because an import outlasts the frame.
    const request = new Uint8Array(body.subarray(op.valueStart, op.valueEnd))
    if (op.opcode === Opcode.feed)
      this.#feeds.feed(link, decode(FEED_REQUEST, request), stream, access, answer)
    else if (op.opcode === Opcode.import)
      this.#import(link, decode(IMPORT_REQUEST, request), op.roles, answer, request.length)
    else {
      const available = requireWritable(replicator, replica, 'quorum')
      if (op.opcode === Opcode.copy) {
        requireMinInSync(link.region, replica, available, op, body)
        this.#copyEntryToSites(replica, link, decode(COPY_REQUEST, request), op, answer)
      } else {
        answer.payload = this.#runTagStreamOperation(replica, link, op.opcode, request)
        // The answer waits for a confirmation round, which also brings the tags' invalidation stamps to a quorum.
        answer.markReadOnlyAt(replica.lastSequence)
        replicator.reads.admit(replica, answer)
      }
    }
  }

  endWaits(): void {
    this.#feeds.endWaits()
  }

  close(): void {
    this.#feeds.close()
  }

  /**
   * Applies the changes of another site, which arrive in sections that each belong to one partition. The import runs as
   * a search, a task that visits partitions in steps. A step returns `again` if work remains, `found` if all sections
   * of the partition were imported, and `none` if a section could not be applied.
   */
  #import(
    link: Link,
    { origin, partitions, sections }: ImportRequest,
    roles: RoleTags,
    outcome: Outcome,
    bytes: number,
  ): void {
    const { imports, importSearches } = this.#ports
    const originSite = link.admit(origin)
    const byPartition = new Map<number, ImportedSection[]>()
    for (const imported of sections) {
      if (imported.section.stream >= link.tagStream)
        throw invalidArgument(`there is no stream ${imported.section.stream}`)
      const partition = link.partitionOf(imported.section.stream)
      if (byPartition.get(partition)?.push(imported) === undefined) byPartition.set(partition, [imported])
    }
    if (partitions.some(({ partition }, i) => partition <= (partitions[i - 1]?.partition ?? -1)))
      throw invalidArgument('the partitions of an import must ascend')
    importSearches.add(
      { region: link.region, durability: 'quorum', partitions, outcome, bytes },
      (replica) => {
        const remainingSections = byPartition.get(replica.partition) ?? []
        if (
          remainingSections[0] !== undefined &&
          !imports.prepare(replica, link, originSite, remainingSections[0].section)
        )
          return 'again'
        const next = remainingSections.shift()
        if (next !== undefined && !imports.apply(replica, link, originSite, next, roles)) return 'none'
        return remainingSections.length > 0 ? 'again' : 'found'
      },
    )
  }

  #runTagStreamOperation(replica: Replica, link: Link, opcode: number, request: Uint8Array): Uint8Array {
    const { tagStream } = this.#ports
    if (replica.partition !== link.partitionOf(link.tagStream))
      throw invalidArgument("the stream of tags is in the region's first partition")
    if (opcode === Opcode.announcements) {
      const place = decode(ANNOUNCEMENTS_PLACE, request)
      return encodeAnswer(ANNOUNCEMENTS_ANSWER, tagStream.announcements(replica, link, place))
    }
    if (opcode === Opcode.importTags) {
      const step = decode(TAG_IMPORT_REQUEST, request)
      return encodeAnswer(TAG_IMPORT_ANSWER, tagStream.import(replica, link, link.admit(step.origin), step))
    }
    const { tags, staleMs } = decode(ANNOUNCE_REQUEST, request)
    if (tags.length === 0 || tags.some((tag) => tag.length === 0 || tag.length > TAG_BYTES_MAX))
      throw invalidArgument(`give at least one tag, of 1 to ${TAG_BYTES_MAX} bytes`)
    return encodeAnswer(
      ANNOUNCEMENT,
      tagStream.announce(replica, link, { tags, staleMs: Math.min(staleMs, TTL_MS_MAX) }),
    )
  }

  #copyEntryToSites(
    replica: Replica,
    link: Link,
    { key, mayBeLarge, sites }: CopyRequest,
    op: Operation,
    answer: Outcome,
  ): void {
    const { engine, replicator } = this.#ports
    const { log, shipping } = replicator
    const { regionId, name } = link.region
    if (!link.sends || link.sites.mode !== 'copy') {
      const reason = link.sends
        ? 'has the mode invalidate, in which no values travel'
        : `is sent by ${link.sites.source} only`
      throw invalidArgument(`the region ${name} ${reason}`)
    }
    if (link.receivers.filter(({ id }) => sites.includes(id)).length < sites.length)
      throw new CacheError('UNAVAILABLE', `the sites of the region ${name} are changing: try again`)
    this.#feeds.admitCopy()
    const nowMs = log.timeMs(replica)
    const hash = engine.hashKey(regionId, key, 0, key.length)
    const entry = engine.find(replica.partition, regionId, hash, key, 0, key.length)
    const isFound = isPresent(engine, entry, nowMs) && engine.admits(entry, op.roles)
    const bytes = isFound ? engine.valueBytes(entry) : 0
    const outcome = !isFound ? 'absent' : bytes > INLINE_VALUE_BYTES_MAX && !mayBeLarge ? 'large' : 'sent'
    answer.payload = encodeAnswer(COPY_ANSWER, { outcome, bytes })
    if (outcome !== 'sent') {
      answer.complete()
      return
    }
    if (engine.tagCount(entry) > 0)
      this.#ports.links.horizon(replica, regionId, false).tagsSeenAtLastCopy = link.tagsSeen
    // Log a record that changes nothing and names the key. A FEED that reads the record sends the stored entry.
    log.effect.clear()
    this.#ports.notes.writeLocalNote(log.effect, replica.partition, regionId, 'copy', undefined, sites)
    writeEffectHead(log.effect, EffectKind.unchanged, regionId, key)
    shipping.append(replica, undefined, nowMs, undefined)
    this.#feeds.whenDelivered(link, replica, sites, answer)
  }
}
