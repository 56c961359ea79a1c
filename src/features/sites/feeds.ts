/**
 * Serves FEED requests. A synchronizer, the process that carries changes between sites, sends FEED to read this site's
 * changes and to report what the other sites have received. That progress is stored in each stream's `horizon`. It also
 * completes COPY requests, which send one entry to other sites and wait for its delivery.
 *
 * A region has one stream of changes for each partition and one for tags. A place is the synchronizer's read position
 * in a stream, and a `Link` is a region's state of replication with the other sites.
 *
 * If nothing is new, the answer waits. One timer polls for all waiting requests, so they add no work to writes.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'
import type { Outcome } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { May } from '../../security/access.ts'
import type { CallerAccess } from '../../server/caller-access.ts'
import { isAfter, later, type Position } from '../../wire/site-changes.ts'
import {
  encodeAnswer,
  FEED_ANSWER,
  type FeedPart,
  type FeedPlace,
  type FeedRequest,
} from '../../wire/site-requests.ts'
import type { Link } from './link.ts'
import { StreamReader, type StreamReaderPorts } from './stream-reader.ts'

const POLL_MS = 20
const WAIT_MS_MAX = 1000
/** The most FEED and COPY requests that may wait at this node. */
const FEEDS_MAX = 256
const COPIES_MAX = 65_536
const ANSWER_BYTES_TARGET = 192 * 1024
const CONFLICT_BYTES = 64 * 1024
/** The most log records that are read for one answer, so that other requests are not held up. */
const RECORDS_MAX = 5000

interface WaitingFeed {
  readonly link: Link
  /** Identifies the client's stream. */
  readonly client: object
  readonly access: CallerAccess
  readonly places: FeedPlace[]
  /** The parts of the answer, by stream. While the request waits, they hold places that advanced without changes. */
  readonly parts: Map<number, FeedPart>
  readonly answer: Outcome
  readonly untilMs: number
}

/** A COPY that waits until the other sites have received its entry. */
interface WaitingCopy {
  readonly link: Link
  readonly replica: Replica
  readonly position: Position
  /** The ids of the sites that must receive the entry. */
  readonly sites: readonly number[]
  readonly answer: Outcome
}

export class Feeds {
  readonly #ports: StreamReaderPorts
  readonly #reader: StreamReader
  readonly #pollTimer: SleepingTimer
  #feeds: WaitingFeed[] = []
  #copies: WaitingCopy[] = []
  /** Rotates the order in which streams are read, so that a busy stream does not starve the others. */
  #firstStreamOffset = 0

  constructor(ports: StreamReaderPorts, scheduler: Scheduler) {
    this.#ports = ports
    this.#reader = new StreamReader(ports)
    this.#pollTimer = onDemand(scheduler, POLL_MS, () => this.#poll())
  }

  /** @throws CacheError when it is refused */
  feed(link: Link, request: FeedRequest, client: object, access: CallerAccess, answer: Outcome): void {
    const { replicator, clock } = this.#ports
    if (request.site !== link.self.id)
      throw new CacheError(
        'UNAVAILABLE',
        `the sites of the region ${link.region.name} are changing: try again`,
      )
    if (this.#feeds.length >= FEEDS_MAX)
      throw new CacheError('OVERLOADED', `${FEEDS_MAX} synchronizers read from this node: stop some`)
    const streams = new Set(request.places.map(({ place }) => place.stream))
    if (streams.size < request.places.length || [...streams].some((stream) => stream > link.tagStream))
      throw invalidArgument('a stream does not exist, or has two places')
    for (const cursor of request.tagsSeen) link.advanceTagsSeen(cursor.site, cursor)
    for (const { place, delivered } of request.places) {
      const replica = replicator.replica(link.partitionOf(place.stream))
      if (replica?.role !== 'primary') continue
      const horizon = this.#ports.links.horizon(
        replica,
        link.region.regionId,
        place.stream === link.tagStream,
      )
      horizon.delivered = later(horizon.delivered, delivered)
    }
    this.#recordReceiverProgress(link, request)
    const untilMs = clock.monotonicMs() + Math.min(request.waitMs, WAIT_MS_MAX)
    const places = request.places.map(({ place }) => place)
    const feed = { link, client, access, places, parts: new Map(), answer, untilMs }
    if (this.#tryAnswerFeed(feed, false)) return
    answer.wait()
    this.#feeds.push(feed)
    this.#pollTimer.wake()
  }

  /** Ends the client's requests. An answer that nobody reads would take conflicts away from the next synchronizer. */
  onClientDisconnected(client: object): void {
    const ended = this.#feeds.filter((feed) => feed.client === client)
    this.#feeds = this.#feeds.filter((feed) => feed.client !== client)
    for (const { answer } of ended) answer.fail(new CacheError('ABORTED', 'the client has disconnected'))
  }

  /** @throws CacheError OVERLOADED */
  admitCopy(): void {
    if (this.#copies.length >= COPIES_MAX)
      throw new CacheError('OVERLOADED', `${COPIES_MAX} copies wait for other sites: try again later`)
  }

  /** Completes the outcome once these sites have the replica's last record. An empty list means all receiving sites. */
  whenDelivered(link: Link, replica: Replica, sites: readonly number[], answer: Outcome): void {
    answer.wait()
    this.#copies.push({
      link,
      replica,
      position: { epoch: replica.lastEpoch, sequence: replica.lastSequence },
      sites: sites.length > 0 ? sites : link.receivers.map(({ id }) => id),
      answer,
    })
    this.#pollTimer.wake()
  }

  /** Answers all waiting requests. Copies fail, because no further FEED will report their delivery. */
  endWaits(): void {
    for (const feed of this.#feeds.splice(0)) this.#tryAnswerFeed(feed, true)
    for (const { answer } of this.#copies.splice(0))
      answer.fail(new CacheError('NOT_PRIMARY', 'the partition is moving to another node'))
  }

  close(): void {
    this.#pollTimer.cancel()
  }

  /** Notes how far each receiving site has got. */
  #recordReceiverProgress(link: Link, { receivers }: FeedRequest): void {
    const { replicator, clock } = this.#ports
    for (const { id } of link.receivers) {
      const { waitedMs = 0, ahead = [] } = receivers.find(({ site }) => site === id) ?? {}
      if (link.deliveredMs.has(id)) link.deliveredMs.set(id, clock.monotonicMs() - waitedMs)
      for (const { stream, delivered } of ahead) {
        const replica = replicator.replica(link.partitionOf(stream))
        if (replica?.role !== 'primary') continue
        this.#ports.links
          .horizon(replica, link.region.regionId, stream === link.tagStream)
          .deliveredTo.set(id, delivered)
      }
    }
  }

  /** Answers the waiting requests that are ready. @returns whether any request still waits */
  #poll(): boolean {
    // The lists are replaced first, because an answer may start its client's next request, which adds to them.
    const [copies, feeds] = [this.#copies, this.#feeds]
    this.#copies = []
    this.#feeds = []
    for (const copy of copies) if (!this.#tryFinishCopy(copy)) this.#copies.push(copy)
    // While copies wait, feeds are answered at once, because only the next FEED reports what has been delivered.
    for (const feed of feeds) if (!this.#tryAnswerFeed(feed, this.#copies.length > 0)) this.#feeds.push(feed)
    return this.#feeds.length + this.#copies.length > 0
  }

  #tryFinishCopy({ link, replica, position, sites, answer }: WaitingCopy): boolean {
    const { replicator, clock } = this.#ports
    const { delivered, deliveredTo } = this.#ports.links.horizon(replica, link.region.regionId, false)
    if (replica.role !== 'primary' || replicator.replica(replica.partition) !== replica)
      answer.fail(new CacheError('NOT_PRIMARY', 'the partition has moved to another node'))
    else if (sites.every((site) => !isAfter(position, later(delivered, deliveredTo.get(site) ?? delivered))))
      answer.complete()
    else if (clock.monotonicMs() >= answer.deadlineMs)
      answer.fail(new CacheError('TIMEOUT', 'the entry has not reached the other sites in time'))
    return answer.settled
  }

  /**
   * Reads further in the feed's streams, and answers if there is news or the wait is over. @returns whether it answered
   */
  #tryAnswerFeed(
    { link, access, places, parts, answer, untilMs }: WaitingFeed,
    mustAnswer: boolean,
  ): boolean {
    const { replicator, clock } = this.#ports
    const { regionId } = link.region
    if (this.#ports.links.get(regionId) !== link) {
      answer.fail(new CacheError('UNAVAILABLE', `the sites of the region ${link.region.name} have changed`))
      return true
    }
    // The access rules may have changed while the request waited.
    if (((access.keys(regionId)?.everywhere ?? May.read) & May.read) === 0) {
      const message = `this synchronizer may no longer read all of the region ${link.region.name}: check the access rules`
      answer.fail(access.recordRefusal(new CacheError('PERMISSION_DENIED', message)))
      return true
    }
    const { roles } = access
    const budget = { records: RECORDS_MAX, bytes: ANSWER_BYTES_TARGET }
    let hasNews = mustAnswer || link.hasConflicts || clock.monotonicMs() >= untilMs
    for (let n = 0; n < places.length; n++) {
      const at = (this.#firstStreamOffset + n) % places.length
      const part = this.#reader.read(link, places[at] as FeedPlace, roles, budget)
      if (part === undefined) continue
      places[at] = part.place
      parts.set(part.place.stream, part)
      hasNews ||= part.state !== 'current' || part.from !== undefined || part.to !== undefined
    }
    if (!hasNews) return false
    this.#firstStreamOffset += 1 + (places.length >> 3)
    const firstReplica = replicator.replica(link.partitionOf(0))
    answer.payload = encodeAnswer(FEED_ANSWER, {
      wallMs: Math.floor(clock.wallMs()),
      parts: [...parts.values()],
      // These cursors say which tag invalidations this site has seen. They need not be committed, because an
      // invalidation has begun even if its cursor is rolled back.
      tagsSeen:
        firstReplica?.role === 'primary'
          ? this.#ports.links.cursors(firstReplica.partition, regionId, true)
          : [],
      conflicts: link.takeConflicts(CONFLICT_BYTES, roles),
    })
    answer.complete()
    return true
  }
}
