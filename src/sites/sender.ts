/**
 * Reads the changes of this site from its nodes, and queues them for the other sites (X2, X4, X8). There is one stream
 * of changes per partition, plus one for tag invalidations.
 *
 * Invariants:
 * - Each stream is read by one request at a time. Its changes are queued without gaps, unless the nodes have lost
 *   changes.
 * - Reading never waits for the link to another site.
 * - Every site is sent the same log positions. If one site refers to such a position in its own log, the other sites
 *   will therefore reach that position too.
 */

import { readRawEntry } from '../client/operations/reads.ts'
import { toCacheError } from '../kernel/errors.ts'
import type { Backoff } from '../kernel/timing/backoff.ts'
import { GrowingLimit } from '../kernel/timing/growing-limit.ts'
import { Opcode, ReadCode } from '../wire/operations.ts'
import {
  type Cursor,
  cursorOf,
  isAfter,
  later,
  MESSAGE_FORMAT,
  type Position,
  type Section,
  SITE_MESSAGE,
  type SiteChange,
  START,
  withAdvancedCursor,
} from '../wire/site-changes.ts'
import {
  encode,
  FEED_ANSWER,
  FEED_REQUEST,
  type FeedAnswer,
  type FeedPart,
  type FeedPlace,
  type FeedReceiver,
  readAnswer,
  type SiteConflict,
} from '../wire/site-requests.ts'
import type { BusConnection } from './bus.ts'
import { Outbox, queued } from './outbox.ts'
import {
  type Membership,
  persist,
  REMOTE_CALL_OPTIONS,
  reportAndBackOff,
  rest,
  type Services,
  type SiteClient,
} from './site-client.ts'

const HEARTBEAT_MS = 1000
/** How long a node may hold a FEED request (a long poll for new changes) before it answers. */
const WAIT_MS = 250
/** The pause between two polls for new changes. Changes accumulate during the pause, and can then share a message. */
const PAUSE_MS = 20
/** The maximum time for which the sender delays values so that earlier tag invalidations can be sent first. */
const TAGS_WAIT_MS = 100
const FEED_TIMEOUT: Backoff = { firstMs: 1500, maxMs: 12_000 }
/** The bytes that each message reserves for its header, which is everything except the changes themselves. */
const ENVELOPE_BYTES = 512
/**
 * The usual size limit of a message. A bus that sends one message at a time gets up to LONE_MESSAGE_BYTES_MAX instead,
 * because each message costs a round trip.
 */
const MESSAGE_BYTES = 128 * 1024
const LONE_MESSAGE_BYTES_MAX = 1024 * 1024

interface Stream {
  place: FeedPlace
  /** The log position up to which this stream's changes have been queued for sending. */
  sent: Position
  /** The wall-clock time up to which the stream's changes have been read, or 0 before the first read. */
  asOfMs: number
  /**
   * The adaptive timeout for reading this stream. Each stream has its own timeout, because its primary may be slower
   * than other nodes.
   */
  readonly limit: GrowingLimit
}

export interface SenderOptions {
  readonly membership: Membership
  readonly connection: BusConnection
  readonly queueBytes: number
  conflict(conflict: SiteConflict): void
}

export class Sender {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #options: SenderOptions
  readonly #streams: readonly Stream[]
  /** The outgoing queues by site name. A broadcast bus has a single queue named `*`. */
  readonly outboxes: ReadonlyMap<string, Outbox>
  /** The streams that have no read request in flight. */
  readonly #idle: Set<Stream>
  #tagsSeen: readonly Cursor[] = []

  constructor(client: SiteClient, services: Services, options: SenderOptions) {
    const { membership, connection, queueBytes } = options
    this.#client = client
    this.#services = services
    this.#options = options
    const streams = membership.origin.partitionCount + 1
    this.#streams = Array.from({ length: streams }, (_, stream) => ({
      place: { stream, read: START, record: 0, partitionEpoch: 0 },
      sent: START,
      asOfMs: 0,
      limit: new GrowingLimit(FEED_TIMEOUT),
    }))
    this.#idle = new Set(this.#streams)
    const peers = membership.sites.members.filter((member) => member !== membership.self)
    const { inFlightMax, messageBytesMax } = connection
    const loneBytes = Math.min(LONE_MESSAGE_BYTES_MAX, messageBytesMax - ENVELOPE_BYTES)
    const messageBytes = inFlightMax === 1 ? Math.max(MESSAGE_BYTES, loneBytes) : MESSAGE_BYTES
    this.outboxes = new Map(
      (connection.isBroadcast ? [undefined] : peers.map(({ name }) => name)).map((site) => [
        site ?? '*',
        new Outbox(services, {
          streams,
          bytesMax: queueBytes,
          inFlightMax,
          messageBytes,
          send: (bytes) => this.#send(bytes, site),
        }),
      ]),
    )
  }

  /** Reads changes and sends heartbeats until the signal aborts. */
  async run(): Promise<void> {
    while (!this.#services.signal.aborted) {
      this.#pollIdleStreams(0)
      await rest(this.#services, HEARTBEAT_MS)
      const nowMs = this.#services.core.clock.nowMs()
      for (const { place, sent, asOfMs } of this.#streams) {
        if (asOfMs === 0) continue
        const heartbeat = queued({ stream: place.stream, from: sent, to: sent, asOfMs, changes: [] }, nowMs)
        for (const outbox of this.outboxes.values()) if (!outbox.has(place.stream)) outbox.add(heartbeat)
      }
      for (const outbox of this.outboxes.values()) outbox.flush()
    }
  }

  #pollIdleStreams(failures: number): void {
    // `membership` is undefined if the region no longer exists. In that case, this sender is about to be stopped.
    if (this.#services.signal.aborted || this.#idle.size === 0 || this.#client.membership === undefined)
      return
    const groups = this.#client.byPrimary(this.#idle, ({ place }) => place.stream)
    this.#idle.clear()
    for (const group of groups) void this.#poll(group, failures)
  }

  async #poll(group: readonly Stream[], failures: number): Promise<void> {
    let failed = 0
    const { clock } = this.#services.core
    const askedMs = clock.nowMs()
    const limitMs = group.reduce((ms, { limit }) => Math.max(ms, limit.ms), 0)
    try {
      const answer = await this.#feed(group, limitMs)
      const tookMs = clock.nowMs() - askedMs
      for (const { limit } of group) limit.succeeded(tookMs)
      await this.#take(group, answer)
      if (!answer.parts.some(({ state }) => state === 'behind')) await rest(this.#services, PAUSE_MS)
    } catch (error) {
      if (toCacheError(error).code === 'TIMEOUT') for (const { limit } of group) limit.timedOut(limitMs)
      // Stop increasing the backoff after three failures. A longer pause could lose changes, because the nodes keep
      // unread changes only for a short time.
      await reportAndBackOff(this.#services, error, Math.min(failures, 3))
      failed = failures + 1
    }
    for (const stream of group) this.#idle.add(stream)
    this.#pollIdleStreams(failed)
  }

  #feed(group: readonly Stream[], timeout: number): Promise<FeedAnswer> {
    const {
      origin: { site },
      sites,
    } = this.#options.membership
    const places = group.map(({ place }) => {
      let delivered: Position | undefined
      for (const outbox of this.outboxes.values()) {
        const own = outbox.delivered(place.stream)
        if (delivered === undefined || isAfter(delivered, own)) delivered = own
      }
      return { place, delivered: delivered ?? START }
    })
    const tagsSeen = withAdvancedCursor(this.#tagsSeen, site, this.#streams.at(-1)?.sent ?? START)
    const receivers = sites.members.flatMap(({ id, name }): FeedReceiver[] => {
      const outbox = id === site ? undefined : (this.outboxes.get(name) ?? this.outboxes.get('*'))
      if (outbox === undefined) return []
      const ahead = places.flatMap(({ place: { stream }, delivered }) =>
        isAfter(outbox.delivered(stream), delivered) ? { stream, delivered: outbox.delivered(stream) } : [],
      )
      return [{ site: id, waitedMs: outbox.waitedMs, ahead }]
    })
    const request = (): Uint8Array =>
      encode(FEED_REQUEST, { site, waitMs: WAIT_MS, tagsSeen, places, receivers })
    const at = group[0]?.place.stream ?? 0
    return this.#client.ask(
      { opcode: Opcode.feed, at, request, answer: readAnswer(FEED_ANSWER) },
      { timeout },
    )
  }

  async #take(group: readonly Stream[], { wallMs, parts, tagsSeen, conflicts }: FeedAnswer): Promise<void> {
    // Ignore the answer if the cluster has been recreated meanwhile. This sender's log positions mean nothing in the
    // new cluster.
    if (this.#client.membership?.origin.clusterId !== this.#options.membership.origin.clusterId) return
    await this.#afterInvalidations(group, parts)
    const byStream = new Map(parts.map((part) => [part.place.stream, part]))
    for (const stream of group) {
      const part = byStream.get(stream.place.stream)
      if (part === undefined || part.state === 'current') stream.asOfMs = wallMs
      else if (part.state === 'behind')
        stream.asOfMs = Math.max(stream.asOfMs, part.changes.at(-1)?.change.timeMs ?? 1)
      if (part === undefined) continue
      const hasLarge = part.changes.some(({ large }) => large !== undefined)
      if (hasLarge) await this.#addWithLarge(stream, part)
      else
        this.#add(
          stream,
          part.from,
          part.to,
          part.changes.map(({ change }) => change),
        )
      stream.place = part.place
    }
    for (const cursor of tagsSeen) this.#tagsSeen = withAdvancedCursor(this.#tagsSeen, cursor.site, cursor)
    for (const outbox of this.outboxes.values()) outbox.flush()
    for (const conflict of conflicts) this.#options.conflict(conflict)
  }

  /**
   * Delays the values in `parts` briefly, until all earlier tag invalidations have been queued. The invalidations can
   * lag behind because they may be read from a different node. If an invalidation reached another site after a newer
   * value, it would needlessly remove that value there.
   */
  async #afterInvalidations(group: readonly Stream[], parts: readonly FeedPart[]): Promise<void> {
    const { site, partitionCount } = this.#options.membership.origin
    const tags = this.#streams[partitionCount]
    if (tags === undefined || group.includes(tags)) return
    let seen = START
    for (const { changes } of parts)
      for (const { change } of changes)
        if (change.value?.tagCount) seen = later(seen, cursorOf(change.value.tagsSeen, site) ?? START)
    for (let ms = 0; ms < TAGS_WAIT_MS && isAfter(seen, tags.sent); ms += PAUSE_MS / 4)
      await rest(this.#services, PAUSE_MS / 4)
  }

  #add(
    stream: Stream,
    from: Position | undefined,
    to: Position | undefined,
    changes: readonly SiteChange[],
  ): void {
    const end = to ?? from
    if (end === undefined) return
    const { place, sent, asOfMs } = stream
    const section: Section = { stream: place.stream, from: from ?? sent, to: end, asOfMs, changes }
    stream.sent = end
    const bytes = queued(section, this.#services.core.clock.nowMs())
    for (const outbox of this.outboxes.values()) outbox.add(bytes)
  }

  /**
   * Queues changes that include large values. Each large value is fetched from the cluster and queued as a batch of its
   * own.
   */
  async #addWithLarge(stream: Stream, part: FeedPart): Promise<void> {
    let { from } = part
    let small: SiteChange[] = []
    for (const { change, large } of part.changes) {
      if (large === undefined) {
        small.push(change)
        continue
      }
      const whole = await persist(this.#services, () => this.#withValue(change, large))
      this.#add(stream, from, small.at(-1)?.position, small)
      this.#add(stream, undefined, change.position, whole === undefined ? [] : [whole])
      from = undefined
      small = []
    }
    this.#add(stream, undefined, part.to, small)
  }

  /**
   * Fetches the large value of a change.
   * @returns the change with its value, or undefined if the entry no longer has that value
   */
  async #withValue(change: SiteChange, version: Position): Promise<SiteChange | undefined> {
    const key = Buffer.from(change.name).toString()
    const entry = await readRawEntry(this.#client.calls, key, ReadCode.primary, REMOTE_CALL_OPTIONS)
    if (entry === undefined || change.value === undefined) return undefined
    const { partitionEpoch, sequence } = entry.valueVersion
    if (partitionEpoch !== version.epoch || sequence !== version.sequence) return undefined
    return { ...change, value: { ...change.value, codec: entry.value.codec, bytes: entry.value.bytes } }
  }

  async #send(sections: Uint8Array, site: string | undefined): Promise<void> {
    const { connection, membership } = this.#options
    const partBytes = Math.min(sections.length, connection.messageBytesMax - ENVELOPE_BYTES)
    const parts = Math.ceil(sections.length / partBytes)
    const envelope = {
      format: MESSAGE_FORMAT,
      region: this.#client.calls.region.name,
      origin: membership.origin,
      newestSite: Math.max(...membership.sites.members.map(({ id }) => id)),
      id: parts === 1 ? 0 : this.#services.core.random.uint32(),
      parts,
    }
    for (let part = 0; part < parts; part++) {
      const bytes = sections.subarray(part * partBytes, (part + 1) * partBytes)
      await connection.send(encode(SITE_MESSAGE, { ...envelope, part, bytes }), site)
    }
  }
}
