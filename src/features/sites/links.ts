/**
 * The regions of this node that are replicated between sites (docs/internals/features/sites.md). Their changes travel in
 * streams: one per partition, and one for tag invalidations. A *cursor* says how far another site's stream has been
 * imported, and a *horizon* says which changes the backlog no longer holds.
 */

import { type Engine, NO_ENTRY } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { cursorRegionOf } from '../../replication/state/regions/hidden-regions.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { ReplicaTable } from '../../replication/state/replicas/replica-table.ts'
import { isLinked } from '../../topology/sites.ts'
import { groupOf, type Topology } from '../../topology/topology.ts'
import type {
  EmptyingCause,
  SiteDelivery,
  SiteEmptying,
  SiteLinkStatus,
} from '../../wire/services/site-status.ts'
import { CURSORS, type Cursor } from '../../wire/site-changes.ts'
import { Horizon, horizonKey, type LinkedLog } from './horizon.ts'
import { Link } from './link.ts'

/**
 * Cursors are stored in hidden entries. The first key is for a partition's stream, the second for tag invalidations.
 */
const CURSOR_KEYS = [Uint8Array.of(0), Uint8Array.of(1)] as const

/** After a restart from a saved log, the primary role stays here for at most this long while the streams catch up. */
const RESUME_TIMEOUT_MS = 120_000

export function cursorKey(isTagStream: boolean): Uint8Array {
  return CURSOR_KEYS[isTagStream ? 1 : 0]
}

export class Links {
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #replicas: ReplicaTable
  readonly #scratch = new ByteWriter(64)
  readonly #logs = new WeakMap<object, LinkedLog>()
  #links = new Map<number, Link>()

  constructor(engine: Engine, clock: Clock, replicas: ReplicaTable) {
    this.#engine = engine
    this.#clock = clock
    this.#replicas = replicas
  }

  get isEmpty(): boolean {
    return this.#links.size === 0
  }

  get(regionId: number): Link | undefined {
    return this.#links.get(regionId)
  }

  /** @throws CacheError UNAVAILABLE if the region is not linked. A retry may succeed once the topology has arrived. */
  require(regionId: number): Link {
    const link = this.#links.get(regionId)
    if (link !== undefined) return link
    throw new CacheError(
      'UNAVAILABLE',
      'the region has no other sites in this cluster: link them with `ringcache site add`',
    )
  }

  /** The links whose regions have keys in the partition. */
  ofPartition(partition: number): Link[] {
    return [...this.#links.values()].filter(
      ({ group }) =>
        partition >= group.firstPartition && partition < group.firstPartition + group.partitionCount,
    )
  }

  /** Updates the links from the topology. Call it before the roles of the replicas change. */
  adopt(topology: Topology): void {
    const previousLinks = this.#links
    this.#links = new Map()
    for (const region of topology.regions) {
      const { sites, regionId } = region
      const self = sites?.members.find(({ name }) => name === sites.site)
      if (!isLinked(sites) || self === undefined) continue
      const group = groupOf(topology, region)
      let link = previousLinks.get(regionId)
      if (link?.self.id === self.id) {
        const knownVersion = link.sites.version
        if (sites.members.some(({ id }) => id > knownVersion))
          for (const replica of this.#replicas) {
            const { lastEpoch: epoch, lastSequence: sequence } = replica
            this.horizon(replica, regionId, false).beforeNewest = { epoch, sequence }
          }
        link.adopt(region, group, sites)
      } else {
        link = new Link(region, group, sites, self)
        for (const replica of this.#replicas) this.#resetHorizons(replica, regionId)
      }
      this.#links.set(regionId, link)
    }
  }

  /** Starts or stops measuring the lag of each stream, after the roles of the replicas have changed. */
  onRolesChanged(): void {
    const wallMs = this.#clock.wallMs()
    const ledReplicas = [...this.#replicas].filter(({ primary, self }) => primary === self)
    for (const link of this.#links.values()) {
      const firstPartition = link.group.firstPartition
      if (
        !ledReplicas.some(
          ({ partition }) => partition >= firstPartition && partition < firstPartition + link.tagStream,
        )
      )
        link.deliveredMs.clear()
      else
        for (const { id } of link.receivers)
          if (!link.deliveredMs.has(id)) link.deliveredMs.set(id, this.#clock.monotonicMs())
      for (const { id } of link.sites.members) {
        if (id === link.self.id || link.sender(id) === undefined) continue
        const { asOfMs } = link.arrivals(id)
        for (let stream = 0; stream <= link.tagStream; stream++) {
          const replica = this.#replicas.get(link.partitionOf(stream))
          if (replica === undefined || replica.primary !== replica.self) asOfMs.delete(stream)
          else if (!asOfMs.has(stream)) asOfMs.set(stream, wallMs)
        }
      }
    }
  }

  /** How far the streams of the other sites have arrived in a partition. */
  cursors(partition: number, regionId: number, isTagStream: boolean): readonly Cursor[] {
    const engine = this.#engine
    const hiddenId = cursorRegionOf(regionId)
    if (!engine.hasRegion(hiddenId)) return []
    const key = cursorKey(isTagStream)
    const entry = engine.find(partition, hiddenId, engine.hashKey(hiddenId, key, 0, 1), key, 0, 1)
    if (entry === NO_ENTRY) return []
    const w = this.#scratch
    w.clear()
    engine.copyValue(entry, w)
    return CURSORS.read(new ByteReader(w.bytes, 0, w.length))
  }

  /** Returns what the sites know of the replica's log. That starts over whenever the log does. */
  logOf(replica: Replica): LinkedLog {
    const start = replica.restartedAt ?? replica
    const log = this.#logs.get(start) ?? { horizons: new Map(), resumed: undefined }
    this.#logs.set(start, log)
    return log
  }

  /** The horizon of a stream at a replica in any role. It is created on first use. */
  horizon(replica: Replica, regionId: number, isTagStream: boolean): Horizon {
    const { horizons } = this.logOf(replica)
    const key = horizonKey(regionId, isTagStream)
    const horizon = horizons.get(key) ?? new Horizon(replica.restartedAt)
    horizons.set(key, horizon)
    return horizon
  }

  /**
   * Returns the horizon with its unknown part resolved, for use at a primary. If the replica has not followed the log
   * from its beginning, the earlier local changes and all imports so far are recorded as missing from the backlog.
   */
  resolvedHorizon(replica: Replica, { region, self }: Link, isTagStream: boolean): Horizon {
    const horizon = this.horizon(replica, region.regionId, isTagStream)
    if (horizon.unknownUntil === undefined) return horizon
    horizon.lose(self.id, horizon.unknownUntil)
    for (const cursor of this.cursors(replica.partition, region.regionId, isTagStream))
      horizon.lose(cursor.site, cursor)
    horizon.unknownUntil = undefined
    return horizon
  }

  /**
   * Whether the replica must stay primary, because it has resumed a saved log that the other sites still need (X15).
   * The other replicas lack that log, so they could neither send its changes nor detect conflicts with them.
   */
  mustStayPrimary(replica: Replica): boolean {
    const { partition } = replica
    const { resumed } = this.logOf(replica)
    if (resumed === undefined || this.#clock.monotonicMs() - resumed.atMs > RESUME_TIMEOUT_MS) return false
    const streams = this.#outgoingStreams(partition)
    const isDelivered = streams.every(
      ({ link, stream }) =>
        this.horizon(replica, link.region.regionId, stream === link.tagStream).delivered.epoch >=
        resumed.partitionEpoch,
    )
    if (!isDelivered) return true
    resumed.deliveredWallMs ??= this.#clock.wallMs()
    const { deliveredWallMs } = resumed
    return streams.some(({ link, stream }) =>
      link.receivers.some(
        ({ id }) =>
          link.sender(id) !== undefined && (link.arrivals(id).asOfMs.get(stream) ?? 0) <= deliveredWallMs,
      ),
    )
  }

  /**
   * Whether a follower was copied at a log position that the other sites have not reached. It lacks the earlier
   * records, so making it primary would cause a gap in the stream.
   */
  wouldMoveCauseGap(replica: Replica): boolean {
    return this.#outgoingStreams(replica.partition).some(
      ({ link, stream }) =>
        this.horizon(replica, link.region.regionId, stream === link.tagStream).delivered.sequence <
        replica.promotedSequence,
    )
  }

  /** Counts an automatic emptying of a partition. Call it beforehand, because only partitions with entries count. */
  countEmptying(link: Link, partition: number, cause: EmptyingCause): void {
    if (this.#engine.regionEntries(partition, link.region.regionId) > 0)
      link.emptied.set(cause, (link.emptied.get(cause) ?? 0) + 1)
  }

  emptyings(): SiteEmptying[] {
    return [...this.#links.values()].flatMap(({ region, emptied }) =>
      [...emptied].map(([cause, partitions]) => ({ region: region.name, cause, partitions })),
    )
  }

  /** One row for each region of which this node leads a stream, and each site that it is sent to. */
  deliveries(): SiteDelivery[] {
    const nowMs = this.#clock.monotonicMs()
    return [...this.#links.values()].flatMap(({ region, receivers, deliveredMs }) =>
      receivers.flatMap(({ id, name }) => {
        const sinceMs = deliveredMs.get(id)
        return sinceMs === undefined
          ? []
          : { region: region.name, site: name, waitedMs: Math.round(nowMs - sinceMs) }
      }),
    )
  }

  /** One row for each region and each site that sends to it. */
  status(): SiteLinkStatus[] {
    const [wallMs, nowMs] = [this.#clock.wallMs(), this.#clock.monotonicMs()]
    return [...this.#links.values()].flatMap((link) =>
      link.sites.members
        .filter(({ id }) => id !== link.self.id && link.sender(id) !== undefined)
        .map(({ id, name }) => {
          const { asOfMs, receivedMs, imported, gaps, conflicts, dropped } = link.arrivals(id)
          let oldestMs = wallMs
          for (const timeMs of asOfMs.values()) oldestMs = Math.min(oldestMs, timeMs)
          const lagMs = Math.round(wallMs - oldestMs)
          const silentMs = receivedMs === undefined ? undefined : Math.round(nowMs - receivedMs)
          return { region: link.region.name, site: name, lagMs, silentMs, imported, gaps, conflicts, dropped }
        }),
    )
  }

  /** The streams that this site sends from a partition. */
  #outgoingStreams(partition: number): { readonly link: Link; readonly stream: number }[] {
    return this.ofPartition(partition)
      .filter(({ sends }) => sends)
      .flatMap((link) => {
        const stream = partition - link.group.firstPartition
        return (stream === 0 ? [0, link.tagStream] : [stream]).map((index) => ({ link, stream: index }))
      })
  }

  /**
   * Resets the horizons when this site joins a link. The site has made no linked changes yet, so none is missing. A
   * learner is the exception, because its log may begin after the first such changes.
   */
  #resetHorizons(replica: Replica, regionId: number): void {
    for (const isTagStream of [false, true]) {
      const blindUntil = replica.role === 'learner' ? replica.restartedAt : undefined
      this.logOf(replica).horizons.set(horizonKey(regionId, isTagStream), new Horizon(blindUntil))
    }
  }
}
