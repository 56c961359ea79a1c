/**
 * The near caches of a client, one for each region, and what keeps them going: a heartbeat to each node whose answers are
 * in use, so that they stay trusted without further reads.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type BrokenRules, keeps } from '../../kernel/rule-switch.ts'
import { Sampler } from '../../kernel/sampler.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'
import type { Topology } from '../../topology/topology.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import { NearCache, type NearCacheParts } from './near-cache.ts'
import type { NearEntry } from './near-entry.ts'
import type { NearSettings } from './near-options.ts'
import { NearStream } from './near-stream.ts'
import { TaggedEntries } from './tagged-entries.ts'

/**
 * What `cache.on('invalidation')` tells: entries of this client's near cache were dropped or replaced.
 * - `key`: this one. `tag`: those with the tag. `clear`: those of the region, or of a part of it.
 * - `flush`: those of a node that no longer says what changes, of one region or all.
 */
export interface Invalidation {
  readonly kind: 'key' | 'tag' | 'clear' | 'flush'
  /** Undefined: all regions. */
  readonly region: string | undefined
  readonly key?: string
  readonly tag?: string
  /** Who changed the entry: this client, or any other one or the cluster itself. */
  readonly source: 'client' | 'cluster'
}

/** The connection over which a node tells of changes. */
export interface NearConnection {
  readonly isReady: boolean
  readonly protocolVersion: number
  /** Sends a request without operations if none waits for its answer. */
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
  /** Undefined while nobody listens. */
  listener(): ((event: Invalidation) => void) | undefined
  readonly isReserved: NearCacheParts['isReserved']
  readonly brokenRules: BrokenRules | undefined
}

const BEAT_MAX_MS = 1_000
/** Leases last a second. */
const LEASE_BEAT_MS = 200

export class NearCaches {
  readonly #ports: NearCachesPorts
  /** By name of the region. */
  readonly #caches = new Map<string, NearCache>()
  readonly #streams = new Map<NearStream, NearConnection>()
  readonly #tagged = new TaggedEntries()
  readonly #sampler: Sampler
  /** Events of this event-loop turn that concern many entries. */
  readonly #notifiedInTurn = new Set<string>()
  readonly #beat: SleepingTimer
  readonly #beatMs: number
  /** For answers of coherent regions. */
  readonly #leaseBeat: SleepingTimer

  /** Runs when the answers of streams that ended are too old. */
  readonly #ending: SleepingTimer
  /** When the last of them ended. */
  #endedMs = Number.NEGATIVE_INFINITY

  readonly #isPerStream: boolean
  readonly #dropsOwnWrites: boolean
  readonly #trustsFromSend: boolean

  constructor(ports: NearCachesPorts) {
    this.#isPerStream = keeps(ports.brokenRules, 'near-per-stream')
    this.#dropsOwnWrites = keeps(ports.brokenRules, 'near-own-writes')
    this.#trustsFromSend = keeps(ports.brokenRules, 'near-from-send')
    this.#ports = ports
    this.#sampler = new Sampler(ports.clock.monotonicMs() * 1000)
    this.#beatMs = Math.min(BEAT_MAX_MS, ports.settings.stalenessMs / 4)
    this.#beat = onDemand(ports.scheduler, this.#beatMs, () => this.#beatOnce(this.#beatMs))
    this.#leaseBeat = onDemand(ports.scheduler, LEASE_BEAT_MS, () => this.#beatOnce(LEASE_BEAT_MS))
    const { stalenessMs } = ports.settings
    this.#ending = onDemand(ports.scheduler, stalenessMs, () => {
      this.#tell('flush', undefined, {})
      return ports.clock.monotonicMs() - this.#endedMs < stalenessMs
    })
  }

  of(region: RegionHandle): NearCache {
    let cache = this.#caches.get(region.name)
    if (cache === undefined) {
      const { clock, values, settings } = this.#ports
      cache = new NearCache({
        clock,
        readsClock: keeps(this.#ports.brokenRules, 'near-reads-clock'),
        values,
        settings,
        sampler: this.#sampler,
        isReserved: this.#ports.isReserved,
        wasUsed: (leaseMs) => (Number.isFinite(leaseMs) ? this.#leaseBeat : this.#beat).wake(),
      })
      this.#caches.set(region.name, cache)
    }
    return cache
  }

  /** The near cache of a region, if it has one yet. */
  named(name: string): NearCache | undefined {
    return this.#caches.get(name)
  }

  /** A stream of operations was opened. @param former the one before to the same node */
  opened(connection: NearConnection, former?: NearStream): NearStream {
    const { clock } = this.#ports
    const another = this.#isPerStream ? undefined : former
    const stream =
      another ??
      new NearStream({
        tagged: this.#tagged,
        sentMs: (atMs) => (this.#trustsFromSend ? atMs : clock.monotonicMs()),
        events: {
          changed: (entry) => this.#tell('key', entry.fence.regionId, { key: entry.key }),
          invalidated: (regionId, tag) => this.#tell('tag', regionId, { tag }),
          forgotten: (regionId) => this.#tell(regionId === undefined ? 'flush' : 'clear', regionId, {}),
        },
        replace: (entry, replacement) => this.#replace(entry, replacement),
      })
    this.#streams.set(stream, connection)
    return stream
  }

  /** The stream ended. Its answers live out their time. Then the application learns that they may have changed. */
  closed(stream: NearStream): void {
    if (!this.#streams.delete(stream) || !stream.hasEntries) return
    this.#endedMs = this.#ports.clock.monotonicMs()
    this.#ending.wake()
  }

  /** The client writes the key, or a write has been answered. @param by the stream that answered */
  wrote(region: RegionHandle, key: string, by?: NearStream): void {
    if (!this.#dropsOwnWrites) return
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    const before = cache.size
    cache.wrote(key, by)
    if (cache.size < before)
      this.#ports.listener()?.({ kind: 'key', region: region.name, key, source: 'client' })
  }

  /** The client changes many keys of the region, or has done so. */
  wroteMany(region: RegionHandle): void {
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    const before = cache.size
    cache.wroteMany()
    if (before > 0) this.#ports.listener()?.({ kind: 'clear', region: region.name, source: 'client' })
  }

  /** The client invalidates tags, or has done so. Streams that have ended do not tell of it. */
  invalidated(region: RegionHandle, tags: readonly string[]): void {
    const cache = this.#caches.get(region.name)
    if (cache === undefined) return
    cache.wroteSome()
    const isOfRegion = (entry: NearEntry): boolean => entry.store === cache
    // An entry may have several of the tags. Each of them is reported, after all are dropped.
    const found = tags.filter((tag) => this.#tagged.find(tag, isOfRegion).length > 0)
    for (const tag of found) for (const entry of this.#tagged.find(tag, isOfRegion)) cache.drop(entry)
    const listener = this.#ports.listener()
    for (const tag of found) listener?.({ kind: 'tag', region: region.name, tag, source: 'client' })
  }

  /** Tells the nodes of the latest hits without waiting for the next heartbeat. */
  reportHits(): void {
    for (const [stream, connection] of this.#streams) if (connection.isReady) this.#report(stream, connection)
  }

  /** No answer holds any more. */
  flush(): void {
    for (const cache of this.#caches.values()) cache.wroteMany()
    this.#tell('flush', undefined, {})
  }

  /** @returns whether it has queued a frame that releases leases */
  close(): boolean {
    this.#beat.cancel()
    this.#leaseBeat.cancel()
    this.#ending.cancel()
    for (const cache of this.#caches.values()) cache.clear()
    let hasQueued = false
    for (const [stream, connection] of this.#streams) {
      // Otherwise writers in coherent regions would wait until its lease is over.
      const { farewell } = stream
      if (farewell === undefined || !connection.isReady) continue
      connection.send(farewell)
      hasQueued = true
    }
    this.#streams.clear()
    return hasQueued
  }

  #replace(entry: NearEntry, replacement: Parameters<NearCache['replace']>[1]): boolean {
    const { regionId, key } = replacement
    if (entry.fence.regionId !== regionId || key !== this.#ports.keyPrefix + entry.key) return false
    const name = this.#nameOf(regionId)
    return name !== undefined && this.#caches.get(name)?.replace(entry, replacement) === true
  }

  /** Asks the nodes whose answers were read since the last time. @returns whether there are any */
  #beatOnce(everyMs: number): boolean {
    const nowMs = this.#ports.clock.monotonicMs()
    this.#sampler.adjust(nowMs)
    let isUsed = false
    for (const [stream, connection] of this.#streams) {
      if (!stream.isUsed) continue
      stream.isUsed = false
      isUsed = true
      if (!connection.isReady) continue
      this.#report(stream, connection)
      if (nowMs - stream.trustedMs >= everyMs / 2) connection.ask()
    }
    return isUsed
  }

  #report(stream: NearStream, connection: NearConnection): void {
    const report = stream.takeReport(stream.hits.take(this.#ports.topology()), connection.protocolVersion)
    if (report !== undefined) connection.send(report)
  }

  #tell(
    kind: Invalidation['kind'],
    regionId: number | undefined,
    what: { readonly key?: string; readonly tag?: string },
  ): void {
    const listener = this.#ports.listener()
    if (listener === undefined) return
    const region = regionId === undefined ? undefined : this.#nameOf(regionId)
    const event: Invalidation = { kind, region, ...what, source: 'cluster' }
    if (kind !== 'key') {
      // Each partition tells on its own.
      const text = JSON.stringify(event)
      if (this.#notifiedInTurn.has(text)) return
      if (this.#notifiedInTurn.size === 0) this.#ports.scheduler.endOfTurn(() => this.#notifiedInTurn.clear())
      this.#notifiedInTurn.add(text)
    }
    listener(event)
  }

  #nameOf(regionId: number): string | undefined {
    return this.#ports.topology().regions.find((region) => region.regionId === regionId)?.name
  }
}
