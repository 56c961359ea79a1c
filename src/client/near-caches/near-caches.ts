/**
 * Holds the near caches of a client, one for each region. An entry is trusted only for `maxStaleness` after the last
 * exchange with its node, so heartbeats go to each node whose entries are being hit.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'
import { Sampler } from '../../kernel/timing/sampler.ts'
import type { Topology } from '../../topology/topology.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import { NearCache, type NearCacheParts } from './near-cache.ts'
import type { NearEntry } from './near-entry.ts'
import type { NearSettings } from './near-options.ts'
import { NearStream } from './near-stream.ts'
import { TaggedEntries } from './tagged-entries.ts'

/**
 * The event of `cache.on('invalidation')`: entries of this client's near cache were dropped or replaced. `kind` says
 * which entries:
 * - `key`: the entry of `key`.
 * - `tag`: the entries with `tag`.
 * - `clear`: the entries of the region, or of a part of it.
 * - `flush`: the entries from a node that no longer reports their changes.
 */
export interface Invalidation {
  readonly kind: 'key' | 'tag' | 'clear' | 'flush'
  /** The name of the region, or undefined if the event concerns all regions. */
  readonly region: string | undefined
  readonly key?: string
  readonly tag?: string
  /** `'client'` if this client made the change, and `'cluster'` if another client or the cluster itself did. */
  readonly source: 'client' | 'cluster'
}

/** The connection over which a node reports changes. */
export interface NearConnection {
  readonly isReady: boolean
  /** Sends an empty request as a heartbeat, unless a request is already in flight. */
  ask(): void
  send(message: Uint8Array): boolean
}

export interface NearCachesPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly values: ValueCodec
  readonly settings: NearSettings
  readonly keyPrefix: string
  topology(): Topology
  /** Returns the listener for invalidation events, or undefined if the application has none. */
  listener(): ((event: Invalidation) => void) | undefined
  readonly isReserved: NearCacheParts['isReserved']
  readonly brokenRules: BrokenRules | undefined
}

const HEARTBEAT_MAX_MS = 1_000
/** The heartbeat interval in coherent regions. Their entries are held under leases that last one second. */
const LEASE_HEARTBEAT_MS = 200

export class NearCaches {
  readonly #ports: NearCachesPorts
  /** The near caches by region name. */
  readonly #caches = new Map<string, NearCache>()
  readonly #streams = new Map<NearStream, NearConnection>()
  readonly #tagIndex = new TaggedEntries()
  readonly #sampler: Sampler
  /** The events other than `key` that were emitted in this event-loop turn, to suppress duplicates. */
  readonly #eventsInTurn = new Set<string>()
  readonly #heartbeat: SleepingTimer
  readonly #heartbeatMs: number
  /** The heartbeat that renews the leases of entries in coherent regions. */
  readonly #leaseHeartbeat: SleepingTimer

  /** Emits `flush` when the entries of ended streams have exceeded `maxStaleness`. */
  readonly #expiryTimer: SleepingTimer
  /** When a stream with entries last ended, in monotonic milliseconds. */
  #lastStreamEndMs = Number.NEGATIVE_INFINITY

  /** These three flags are false only in tests that break their rules. */
  readonly #isPerStream: boolean
  readonly #dropsOwnWrites: boolean
  readonly #trustsFromSend: boolean

  constructor(ports: NearCachesPorts) {
    this.#isPerStream = isRuleEnabled(ports.brokenRules, 'near-per-stream')
    this.#dropsOwnWrites = isRuleEnabled(ports.brokenRules, 'near-own-writes')
    this.#trustsFromSend = isRuleEnabled(ports.brokenRules, 'near-from-send')
    this.#ports = ports
    this.#sampler = new Sampler(ports.clock.monotonicMs() * 1000)
    this.#heartbeatMs = Math.min(HEARTBEAT_MAX_MS, ports.settings.stalenessMs / 4)
    this.#heartbeat = onDemand(ports.scheduler, this.#heartbeatMs, () =>
      this.#sendHeartbeats(this.#heartbeatMs),
    )
    this.#leaseHeartbeat = onDemand(ports.scheduler, LEASE_HEARTBEAT_MS, () =>
      this.#sendHeartbeats(LEASE_HEARTBEAT_MS),
    )
    const { stalenessMs } = ports.settings
    this.#expiryTimer = onDemand(ports.scheduler, stalenessMs, () => {
      this.#emit('flush', undefined, {})
      return ports.clock.monotonicMs() - this.#lastStreamEndMs < stalenessMs
    })
  }

  of(region: RegionHandle): NearCache {
    let cache = this.#caches.get(region.name)
    if (cache === undefined) {
      const { clock, values, settings } = this.#ports
      cache = new NearCache({
        clock,
        readsClock: isRuleEnabled(this.#ports.brokenRules, 'near-reads-clock'),
        values,
        settings,
        sampler: this.#sampler,
        isReserved: this.#ports.isReserved,
        wakeHeartbeat: (leaseMs) =>
          (Number.isFinite(leaseMs) ? this.#leaseHeartbeat : this.#heartbeat).wake(),
      })
      this.#caches.set(region.name, cache)
    }
    return cache
  }

  /** The near cache of a region, if it has one yet. */
  findByName(name: string): NearCache | undefined {
    return this.#caches.get(name)
  }

  /**
   * Registers a newly opened stream to a node.
   * @param previousStream the previous stream to that node, which is reused only in tests that break a rule
   */
  onStreamOpen(connection: NearConnection, previousStream?: NearStream): NearStream {
    const { clock } = this.#ports
    const reused = this.#isPerStream ? undefined : previousStream
    const stream =
      reused ??
      new NearStream({
        tagged: this.#tagIndex,
        sentMs: (atMs) => (this.#trustsFromSend ? atMs : clock.monotonicMs()),
        events: {
          onKeyChanged: (entry) => this.#emit('key', entry.fence.regionId, { key: entry.key }),
          onTagInvalidated: (regionId, tag) => this.#emit('tag', regionId, { tag }),
          onTrackingEnded: (regionId) => this.#emit(regionId === undefined ? 'flush' : 'clear', regionId, {}),
        },
        replace: (entry, replacement) => this.#replace(entry, replacement),
      })
    this.#streams.set(stream, connection)
    return stream
  }

  /** Handles the end of a stream. Its entries stay usable for `maxStaleness`, and then a `flush` event is emitted. */
  onStreamClose(stream: NearStream): void {
    if (!this.#streams.delete(stream) || !stream.hasEntries) return
    this.#lastStreamEndMs = this.#ports.clock.monotonicMs()
    this.#expiryTimer.wake()
  }

  /**
   * Called when this client issues a write of the key, and again when the write is answered.
   * @param answeringStream the stream that answered the write
   */
  onWrite(region: RegionHandle, key: string, answeringStream?: NearStream): void {
    if (!this.#dropsOwnWrites) return
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    const sizeBefore = cache.size
    cache.onWrite(key, answeringStream)
    if (cache.size < sizeBefore)
      this.#ports.listener()?.({ kind: 'key', region: region.name, key, source: 'client' })
  }

  /** Empties the region's near cache. Called before and after this client changes many keys at once. */
  onBulkWrite(region: RegionHandle): void {
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    const sizeBefore = cache.size
    cache.onBulkWrite()
    if (sizeBefore > 0) this.#ports.listener()?.({ kind: 'clear', region: region.name, source: 'client' })
  }

  /**
   * Drops the entries with these tags, before and after this client invalidates them. The client cannot rely on the
   * nodes' notices, because entries from an ended stream get none.
   */
  dropTags(region: RegionHandle, tags: readonly string[]): void {
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    cache.invalidateReadsInFlight()
    const isOfRegion = (entry: NearEntry): boolean => entry.store === cache
    // An entry may have several of the tags, so find all tags to report before dropping any entry.
    const cachedTags = tags.filter((tag) => this.#tagIndex.find(tag, isOfRegion).length > 0)
    for (const tag of cachedTags) for (const entry of this.#tagIndex.find(tag, isOfRegion)) cache.drop(entry)
    const listener = this.#ports.listener()
    for (const tag of cachedTags) listener?.({ kind: 'tag', region: region.name, tag, source: 'client' })
  }

  /** Tells the nodes of the latest hits without waiting for the next heartbeat. */
  reportHits(): void {
    for (const [stream, connection] of this.#streams)
      if (connection.isReady) this.#sendHitReport(stream, connection)
  }

  /** Empties all near caches and emits a `flush` event. */
  flush(): void {
    for (const cache of this.#caches.values()) cache.onBulkWrite()
    this.#emit('flush', undefined, {})
  }

  /** Stops the timers and empties the caches. Returns whether a frame that releases leases was queued for sending. */
  close(): boolean {
    this.#heartbeat.cancel()
    this.#leaseHeartbeat.cancel()
    this.#expiryTimer.cancel()
    for (const cache of this.#caches.values()) cache.clear()
    let hasQueued = false
    for (const [stream, connection] of this.#streams) {
      // Release the lease, or writers in coherent regions would have to wait until it expires.
      const { leaseReleaseFrame } = stream
      if (leaseReleaseFrame === undefined || !connection.isReady) continue
      connection.send(leaseReleaseFrame)
      hasQueued = true
    }
    this.#streams.clear()
    return hasQueued
  }

  #replace(entry: NearEntry, replacement: Parameters<NearCache['replace']>[1]): boolean {
    const { regionId, key } = replacement
    if (entry.fence.regionId !== regionId || key !== this.#ports.keyPrefix + entry.key) return false
    const name = this.#regionNameOf(regionId)
    return name !== undefined && this.#caches.get(name)?.replace(entry, replacement) === true
  }

  /**
   * Sends a heartbeat and a hit report to each node whose entries were hit since the last run.
   * @returns whether there was such a node, in which case the timer keeps running
   */
  #sendHeartbeats(intervalMs: number): boolean {
    const nowMs = this.#ports.clock.monotonicMs()
    this.#sampler.adjust(nowMs)
    let isUsed = false
    for (const [stream, connection] of this.#streams) {
      if (!stream.isUsed) continue
      stream.isUsed = false
      isUsed = true
      if (!connection.isReady) continue
      this.#sendHitReport(stream, connection)
      if (nowMs - stream.trustedMs >= intervalMs / 2) connection.ask()
    }
    return isUsed
  }

  #sendHitReport(stream: NearStream, connection: NearConnection): void {
    const report = stream.takeReport(stream.hits.take(this.#ports.topology()))
    if (report !== undefined) connection.send(report)
  }

  #emit(
    kind: Invalidation['kind'],
    regionId: number | undefined,
    details: { readonly key?: string; readonly tag?: string },
  ): void {
    const listener = this.#ports.listener()
    if (listener === undefined) return
    const region = regionId === undefined ? undefined : this.#regionNameOf(regionId)
    const event: Invalidation = { kind, region, ...details, source: 'cluster' }
    if (kind !== 'key') {
      // Each partition sends its own notice, but the application needs only one event.
      const text = JSON.stringify(event)
      if (this.#eventsInTurn.has(text)) return
      if (this.#eventsInTurn.size === 0) this.#ports.scheduler.endOfTurn(() => this.#eventsInTurn.clear())
      this.#eventsInTurn.add(text)
    }
    listener(event)
  }

  #regionNameOf(regionId: number): string | undefined {
    return this.#ports.topology().regions.find((region) => region.regionId === regionId)?.name
  }
}
