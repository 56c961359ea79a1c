/** Serves the near cache of one client's stream: decides which keys are tracked, and counts the reported hits. */

import type { EntryIndex } from '../../engine/engine.ts'
import { NO_ENTRY } from '../../engine/engine.ts'
import type { ByteReader } from '../../kernel/bytes.ts'
import type { Replicator } from '../../replication/replicator.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { May } from '../../security/access.ts'
import type { CallerAccess } from '../../server/caller-access.ts'
import type { Dispatcher } from '../../server/dispatcher.ts'
import type { ReadCopies } from '../../server/feature-ports.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import type { RegionCounters } from '../../server/region-counters.ts'
import type { ResponseWriter } from '../../server/response-writer.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { readNearHits } from '../../wire/near-hits.ts'
import { Flag, Opcode, type Operation } from '../../wire/operations.ts'
import type { CallMonitor } from '../inspection/call-monitor.ts'
import { NearFeed, type NearFeedPorts } from './near-feed.ts'
import type { TrackingGuard } from './tracking-guard.ts'

export interface NearCacheParts extends Omit<NearFeedPorts, 'access' | 'results' | 'flushSoon'> {
  readonly replicator: Replicator
  readonly dispatcher: Dispatcher
  readonly trackingGuard: TrackingGuard
  readonly counters: RegionCounters
  readonly keyBytesMax: number
}

/** Reported hits are capped at this number, which is more than a client can make between two reports. */
const HITS_MAX = 2 ** 26

/** Whether the client is to cache the answer: it has asked for that, or for the keys that are hot. */
export function isTracked(
  { engine }: NearCacheParts,
  { hotKeys }: CallMonitor,
  { op, body }: OperationContext,
): boolean {
  if (op.flags & Flag.track) return true
  return hotKeys.hasHotKeys && hotKeys.isHot(engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd))
}

/** Exists from the stream's first read whose key is to be tracked. */
export class SessionNearCache implements ReadCopies {
  /** Notifies the client of changes. A new one replaces it after the client had to empty its near cache. */
  feed: NearFeed
  readonly #ports: NearCacheParts & NearFeedPorts
  readonly #access: CallerAccess

  constructor(parts: NearCacheParts, access: CallerAccess, responses: ResponseWriter) {
    this.#ports = { ...parts, access, results: responses.results, flushSoon: () => responses.flushSoon() }
    this.#access = access
    this.feed = new NearFeed(this.#ports)
    this.feed.deferNotices()
  }

  /** Call it before each read whose key is to be tracked. */
  prepare({ flags }: Operation): void {
    if (this.feed.isOver) {
      this.feed = new NearFeed(this.#ports, this.feed)
      this.feed.deferNotices()
    }
    if (flags & Flag.track && flags & Flag.update) this.feed.takesValues = true
  }

  /**
   * Tracks the key for the client's near cache. This happens in the event-loop turn of the read, so that no change is
   * missed (R70). Only the primary tracks keys, because only it learns of each change. Reads that name tags are not
   * tracked, because their result also depends on those tags. A FETCH is, because it gets here only with an entry, which
   * a read without tags finds too.
   */
  register(
    replica: Replica,
    { op, requestId }: OperationContext,
    hash: number,
    entry: EntryIndex,
    nowMs: number,
  ): void {
    const { engine, replicator, dispatcher } = this.#ports
    if (replica.role !== 'primary' || (op.tagCount > 0 && op.opcode !== Opcode.fetch)) return
    const region = replicator.region(op.regionId)
    const isCoherent = region?.coherent === true
    // In a region with majority or linearizable reads, `get` promises more than a near cache can guarantee.
    if (
      op.opcode === Opcode.fetch &&
      !isCoherent &&
      (region?.read === 'majority' || region?.read === 'linearizable')
    )
      return
    // The partition is being handed over, and the next primary must not have to wait for new near cache leases.
    if (isCoherent && replica.frozen) return
    if (dispatcher.replicas.readKind(op) !== 'primary') return
    let freshMs = 0
    if (entry !== NO_ENTRY) {
      // Large values are not tracked. Neither are pending records of write-behinds, which lie in another region: they
      // have no expiry, and clients are not notified when they are removed.
      if (engine.valueBytes(entry) > INLINE_VALUE_BYTES_MAX || engine.regionId(entry) !== op.regionId) return
      const expiresAtMs = engine.expiresAtMs(entry)
      // A `freshMs` of 0 means no expiry, so an entry with less than a millisecond left is not tracked.
      if (expiresAtMs !== 0) freshMs = Math.floor(expiresAtMs - engine.graceMs(entry) - nowMs)
      if (expiresAtMs !== 0 && freshMs < 1) return
    }
    this.feed.track(replica, hash, requestId, entry, freshMs, isCoherent ? op.regionId : undefined)
  }

  /** The response renews the lease of the near cache. So this first checks that the node can still promise that. */
  beforeResponse(): void {
    this.#ports.trackingGuard.checkLeases()
    this.feed.renewLease()
  }

  /** Handles a report of near cache hits. They count as requests, so that a key stays hot while clients cache it. */
  onHitReport(calls: CallMonitor, r: ByteReader, clientName: string): void {
    if (!this.feed.touchReportedKeys(r)) return
    const { engine, replicator, counters, keyBytesMax } = this.#ports
    const { regions, keys } = readNearHits(r)
    for (const { regionId, hits, absent } of regions) {
      if (replicator.region(regionId) === undefined) continue
      if (((this.#access.keys(regionId)?.somewhere ?? May.read) & May.read) === 0) continue
      counters.recordNearHits(regionId, Math.min(hits, HITS_MAX), Math.min(absent, hits, HITS_MAX))
    }
    for (const { regionId, key, hits } of keys) {
      const isValidKey = key.length <= keyBytesMax && replicator.region(regionId)
      if (!isValidKey || this.#access.keys(regionId)?.allow(May.read, key, 0, key.length) === false) continue
      const keyRange = { regionId, keyStart: 0, keyEnd: key.length }
      calls.recordKeyRequests(engine, keyRange, key, 'nearHits', Math.min(hits, HITS_MAX), clientName)
    }
  }
}
