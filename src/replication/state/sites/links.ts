/** The regions of this node that have other sites, with the cursors and horizons of their streams. */

import { type Engine, NO_ENTRY } from '../../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../../kernel/bytes.ts'
import type { Clock } from '../../../kernel/clock.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { isLinked } from '../../../topology/sites.ts'
import { groupOf, type Topology } from '../../../topology/topology.ts'
import { CURSORS, type Cursor } from '../../../wire/site-changes.ts'
import type { SiteLinkStatus } from '../../../wire/site-status.ts'
import { cursorRegionOf } from '../regions/hidden-regions.ts'
import type { Replica } from '../replicas/replica.ts'
import type { ReplicaTable } from '../replicas/replica-table.ts'
import { Horizon, horizonKey } from './horizon.ts'
import { Link } from './link.ts'

/** The keys of the hidden entries with a partition's cursors, and with those of the streams of tags. */
const CURSOR_KEYS = [Uint8Array.of(0), Uint8Array.of(1)] as const

export function cursorKey(isOfTags: boolean): Uint8Array {
  return CURSOR_KEYS[isOfTags ? 1 : 0]
}

export class Links {
  readonly #engine: Engine
  readonly #clock: Clock
  readonly #replicas: ReplicaTable
  readonly #scratch = new ByteWriter(64)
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

  /** @throws CacheError UNAVAILABLE: the node may not have heard of the link yet */
  require(regionId: number): Link {
    const link = this.#links.get(regionId)
    if (link !== undefined) return link
    throw new CacheError(
      'UNAVAILABLE',
      'the region has no other sites in this cluster: link them with `ringcache site add`',
    )
  }

  all(): Iterable<Link> {
    return this.#links.values()
  }

  /** To be called before the roles change. */
  adopt(topology: Topology): void {
    const before = this.#links
    this.#links = new Map()
    for (const region of topology.regions) {
      const { sites, regionId } = region
      const self = sites?.members.find(({ name }) => name === sites.site)
      if (!isLinked(sites) || self === undefined) continue
      const group = groupOf(topology, region)
      let link = before.get(regionId)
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
        for (const replica of this.#replicas) this.#begin(replica, regionId)
      }
      this.#links.set(regionId, link)
    }
  }

  /** To be called after the roles have changed. The lag of a stream that is new here counts from now. */
  rolesChanged(): void {
    const wallMs = this.#clock.wallMs()
    for (const link of this.#links.values()) {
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
  cursors(partition: number, regionId: number, isOfTags: boolean): readonly Cursor[] {
    const engine = this.#engine
    const hiddenId = cursorRegionOf(regionId)
    if (!engine.hasRegion(hiddenId)) return []
    const key = cursorKey(isOfTags)
    const entry = engine.find(partition, hiddenId, engine.hashKey(hiddenId, key, 0, 1), key, 0, 1)
    if (entry === NO_ENTRY) return []
    const w = this.#scratch
    w.clear()
    engine.copyValue(entry, w)
    return CURSORS.read(new ByteReader(w.bytes, 0, w.length))
  }

  /** For any replica, to note what leaves its backlog. */
  horizon(replica: Replica, regionId: number, isOfTags: boolean): Horizon {
    replica.horizons ??= new Map()
    const key = horizonKey(regionId, isOfTags)
    const horizon = replica.horizons.get(key) ?? new Horizon(replica.restartedAt)
    replica.horizons.set(key, horizon)
    return horizon
  }

  /** For a primary: whatever it has imported so far may be among what it can't see. */
  knownHorizon(replica: Replica, { region, self }: Link, isOfTags: boolean): Horizon {
    const horizon = this.horizon(replica, region.regionId, isOfTags)
    if (horizon.blindUntil === undefined) return horizon
    horizon.lose(self.id, horizon.blindUntil)
    for (const cursor of this.cursors(replica.partition, region.regionId, isOfTags))
      horizon.lose(cursor.site, cursor)
    horizon.blindUntil = undefined
    return horizon
  }

  /** One row for each region and each site that sends to it. */
  status(): SiteLinkStatus[] {
    const [wallMs, nowMs] = [this.#clock.wallMs(), this.#clock.monotonicMs()]
    return [...this.#links.values()].flatMap((link) =>
      link.sites.members
        .filter(({ id }) => id !== link.self.id && link.sender(id) !== undefined)
        .map(({ id, name }) => {
          const { asOfMs, heardMs, imported, gaps, conflicts, dropped } = link.arrivals(id)
          let oldestMs = wallMs
          for (const timeMs of asOfMs.values()) oldestMs = Math.min(oldestMs, timeMs)
          const lagMs = Math.round(wallMs - oldestMs)
          const silentMs = heardMs === undefined ? undefined : Math.round(nowMs - heardMs)
          return { region: link.region.name, site: name, lagMs, silentMs, imported, gaps, conflicts, dropped }
        }),
    )
  }

  /** The site is a new member, so the log has none of its changes yet. A learner's may begin behind some. */
  #begin(replica: Replica, regionId: number): void {
    replica.horizons ??= new Map()
    for (const isOfTags of [false, true]) {
      const blindUntil = replica.role === 'learner' ? replica.restartedAt : undefined
      replica.horizons.set(horizonKey(regionId, isOfTags), new Horizon(blindUntil))
    }
  }
}
