/** Serves the near cache of one client's stream: decides which keys are tracked, and counts the reported hits. */

import type { NodeOptions } from '../control/node-options.ts'
import type { ByteReader } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { May } from '../security/access.ts'
import { readNearHits } from '../wire/near-hits.ts'
import { Flag, type Operation } from '../wire/operations.ts'
import type { CallerAccess } from './caller-access.ts'
import type { DataPlane } from './data-plane.ts'
import type { CallMonitor } from './inspection/call-monitor.ts'
import { NearFeed } from './near-feed.ts'
import type { ResponseWriter } from './response-writer.ts'

export interface SessionNearCachePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly options: NodeOptions
  readonly calls: CallMonitor
}

/** Reported hits are capped at this number, which is more than a client can make between two reports. */
const HITS_MAX = 2 ** 26

export class SessionNearCache {
  /** Notifies the client of changes. It is created with the first read whose key is to be tracked. */
  feed: NearFeed | undefined
  readonly #ports: SessionNearCachePorts
  readonly #access: CallerAccess
  readonly #responses: ResponseWriter

  constructor(ports: SessionNearCachePorts, access: CallerAccess, responses: ResponseWriter) {
    this.#ports = ports
    this.#access = access
    this.#responses = responses
  }

  /** @returns the feed that tracks the operation's key, or undefined if the client is not to cache the answer */
  feedFor(op: Operation, body: Uint8Array, { engine, replicator }: DataPlane): NearFeed | undefined {
    if (!(op.flags & (Flag.track | Flag.trackIfHot))) return undefined
    const isAlwaysTracked = (op.flags & Flag.track) !== 0
    if (!isAlwaysTracked && !this.#isHot(op, body, engine)) return undefined
    if (this.feed === undefined || this.feed.isOver) {
      const flushSoon = (): void => this.#responses.flushSoon()
      const { clock, scheduler } = this.#ports
      const { tracker, unacknowledged, curves } = replicator
      const [access, results] = [this.#access, this.#responses.results]
      const ports = { clock, scheduler, engine, tracker, curves, unacknowledged, access, results, flushSoon }
      this.feed = new NearFeed(ports, this.feed)
      this.feed.deferNotices()
    }
    if (isAlwaysTracked && op.flags & Flag.update) this.feed.takesValues = true
    return this.feed
  }

  /** Handles a report of near cache hits. They count as requests, so that a key stays hot while clients cache it. */
  onHitReport(plane: DataPlane, r: ByteReader, clientName: string, protocolVersion: number): void {
    if (this.feed?.touchReportedKeys(r) !== true) return
    const { regions, keys } = readNearHits(r, protocolVersion)
    for (const { regionId, hits, absent } of regions) {
      if (plane.replicator.region(regionId) === undefined) continue
      if (((this.#access.keys(regionId)?.somewhere ?? May.read) & May.read) === 0) continue
      plane.counters.recordNearHits(regionId, Math.min(hits, HITS_MAX), Math.min(absent, hits, HITS_MAX))
    }
    for (const { regionId, key, hits } of keys) {
      const isValidKey = key.length <= this.#ports.options.keyBytesMax && plane.replicator.region(regionId)
      if (!isValidKey || this.#access.keys(regionId)?.allow(May.read, key, 0, key.length) === false) continue
      const keyRange = { regionId, keyStart: 0, keyEnd: key.length }
      this.#ports.calls.recordKeyRequests(
        plane.engine,
        keyRange,
        key,
        'nearHits',
        Math.min(hits, HITS_MAX),
        clientName,
      )
    }
  }

  #isHot({ regionId, keyStart, keyEnd }: Operation, body: Uint8Array, engine: DataPlane['engine']): boolean {
    const { hotKeys } = this.#ports.calls
    return hotKeys.hasHotKeys && hotKeys.isHot(engine.hashKey(regionId, body, keyStart, keyEnd))
  }
}
