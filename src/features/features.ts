/**
 * Builds a node's data plane with all its features, and connects them to the ports of the core. Where several features
 * take part in one event, the order of the calls here is the order in which they see it.
 */

import type { EntryIndex } from '../engine/engine.ts'
import type { ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { isRuleEnabled } from '../kernel/rule-switch.ts'
import { EffectKind } from '../replication/log/effects.ts'
import type { Write } from '../replication/primary/admitted-write.ts'
import type { FeatureWrites, GuardDecision } from '../replication/primary/feature-writes.ts'
import { requireStore } from '../replication/primary/write-admission.ts'
import type { EntryObserver, RoleObserver } from '../replication/state/feature-ports.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { DataPlane, type DataPlanePorts } from '../server/data-plane.ts'
import type { PlanePorts } from '../server/feature-ports.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'
import { Opcode, type Operation } from '../wire/operations.ts'
import { HitCurves } from './inspection/hit-curves.ts'
import { Fetches } from './loading/fetches.ts'
import { FillLeases } from './loading/fill-leases.ts'
import { Fills } from './loading/fills.ts'
import { PassedValues } from './loading/passed-values.ts'
import { LockRequests } from './locks/lock-requests.ts'
import { Locks } from './locks/locks.ts'
import { MessageHub } from './messages/message-hub.ts'
import { Coherence } from './near-caches/coherence.ts'
import { NearCacheTracker } from './near-caches/near-cache-tracker.ts'
import type { NearCacheParts } from './near-caches/session-near.ts'
import { TrackingGuard } from './near-caches/tracking-guard.ts'
import { UnacknowledgedChanges } from './near-caches/unacknowledged-changes.ts'
import { decideLimitedCall } from './rate-limits/limited-call.ts'
import { Imports } from './sites/imports.ts'
import { Links } from './sites/links.ts'
import { SavedLogs } from './sites/saved-log.ts'
import { SiteNotes } from './sites/site-notes.ts'
import { SiteRequests } from './sites/site-requests.ts'
import { TagStream } from './sites/tag-stream.ts'
import { PendingRequests } from './stores/pending-requests.ts'
import { PendingWrites } from './stores/pending-writes.ts'
import { invalidateInPartition } from './tags/partition-invalidation.ts'
import { SearchRequests } from './tags/search-requests.ts'
import { Searches } from './tags/searches.ts'
import { TagInvalidator, type TagInvalidatorParts } from './tags/tag-invalidator.ts'
import { TagSweeps } from './tags/tag-sweeps.ts'
import { Turns } from './updates/turns.ts'
import { Watches } from './watches/watches.ts'

export type FullDataPlane = DataPlane<Features>

/** @param self this node's position in the topology, or −1 if it has no role */
export function startDataPlane(topology: Topology, self: NodeIndex, ports: DataPlanePorts): FullDataPlane {
  const { plane } = new Features(topology, self, ports)
  plane.start()
  return plane
}

export class Features implements PlanePorts, EntryObserver, RoleObserver, FeatureWrites {
  readonly entries: EntryObserver = this
  readonly roles: RoleObserver = this
  readonly writes: FeatureWrites = this
  readonly clientCopies: Coherence
  readonly logExport: SiteNotes
  readonly plane: FullDataPlane

  readonly curves: HitCurves
  readonly fillLeases: FillLeases
  readonly fetches: Fetches
  readonly near: NearCacheParts
  readonly keySearches: Searches
  readonly searches: SearchRequests
  readonly locks: Locks
  readonly lockRequests: LockRequests
  readonly pending: PendingRequests
  readonly links: Links
  readonly savedLogs: SavedLogs
  readonly sites: SiteRequests
  readonly messages: MessageHub
  readonly watches: Watches
  readonly turns: Turns
  readonly #parts: TagInvalidatorParts
  readonly #fills: Fills
  readonly #pendingWrites: PendingWrites
  readonly #imports: Imports
  readonly #queues: readonly { close(): void }[]

  constructor(topology: Topology, self: NodeIndex, ports: DataPlanePorts) {
    const { options, calls, brokenRules } = ports
    const { keyBytesMax } = options
    this.plane = new DataPlane(topology, self, ports, this)
    const { replicator, dispatcher, counters } = this.plane
    const core = { ...replicator.parts, replicator, dispatcher, counters, limits: options, keyBytesMax }
    const { engine, clock, scheduler, memory, regions, log } = core
    const primaryOf = (op: Operation): Replica => dispatcher.replicas.namedPrimary(op)

    // The state that several features share
    const curves = new HitCurves(engine, clock, regions, memory.limitBytes)
    const fillLeases = new FillLeases(
      engine,
      clock,
      brokenRules,
      core.expireSoon,
      new PassedValues(memory.limitBytes),
    )
    const unacknowledged = new UnacknowledgedChanges(clock, scheduler, brokenRules)
    const tracker = new NearCacheTracker(unacknowledged, brokenRules)
    const links = new Links(engine, clock, core.replicas)
    const savedLogs = new SavedLogs({ ...core, links }, log.backlog, core.applier.reservedRemovals)
    const notes = new SiteNotes({ ...core, links, savedLogs })
    const tagSweeps = new TagSweeps(core)
    const parts = { ...core, curves, fillLeases, unacknowledged, tracker, links, notes, tagSweeps }
    this.#parts = parts
    this.curves = curves
    this.fillLeases = fillLeases
    this.links = links
    this.savedLogs = savedLogs
    this.logExport = notes

    this.clientCopies = new Coherence(core, tracker, unacknowledged)
    this.near = { ...parts, trackingGuard: new TrackingGuard(parts) }
    this.#fills = new Fills(core, fillLeases)
    this.fetches = new Fetches({ ...parts, clientCopies: this.clientCopies })
    const [keySearches, importSearches] = [new Searches(parts), new Searches(parts)]
    const [tagInvalidator, tagStream] = [new TagInvalidator(parts), new TagStream(parts)]
    this.keySearches = keySearches
    this.#queues = [tagInvalidator, keySearches, importSearches]
    this.searches = new SearchRequests({ ...parts, keySearches, tagInvalidator, tagStream })
    this.locks = new Locks(core)
    this.lockRequests = new LockRequests({ ...core, locks: this.locks, options })
    this.#pendingWrites = new PendingWrites(parts)
    this.pending = new PendingRequests({ ...core, keySearches, nodeId: options.nodeId })
    this.#imports = new Imports(parts)
    this.sites = new SiteRequests({ ...parts, imports: this.#imports, importSearches, tagStream, primaryOf })
    this.messages = new MessageHub({
      ...core,
      calls,
      replicas: dispatcher.replicas,
      connections: ports.connections,
    })
    this.turns = new Turns({ ...parts, primaryOf: (op, body) => dispatcher.primaryForWrite(op, body) })
    this.watches = new Watches({ ...parts, primaryOf, connections: ports.connections })
  }

  // The following methods decide writes.

  admitsUpdate({ replica, op, body }: Write): boolean {
    return this.turns.admits(replica, op, body)
  }

  decideKeyWrite(
    write: Write,
    hash: number,
    storedEntry: EntryIndex,
    freshEntry: EntryIndex | undefined,
  ): void {
    const { op, region } = write
    switch (op.opcode) {
      case Opcode.fill:
      case Opcode.fillUploaded:
        this.#fills.decide(write, hash, freshEntry)
        return
      case Opcode.store:
      case Opcode.storeUploaded:
      case Opcode.storeDeletion:
      case Opcode.amend:
      case Opcode.amendUploaded:
        requireStore(region)
        if (op.opcode === Opcode.storeDeletion) this.curves.recordDelete(op.regionId, hash)
        this.#pendingWrites.store(write, hash, freshEntry)
        return
      case Opcode.settle:
      case Opcode.settleRow:
        requireStore(region)
        this.#pendingWrites.settle(write, hash, storedEntry)
        return
      case Opcode.importUploaded:
        this.#imports.importUploaded(write)
        return
      default:
        throw new CacheError('UNSUPPORTED', `operation 0x${op.opcode.toString(16)} is not a write`)
    }
  }

  decidePartitionWrite(write: Write): void {
    invalidateInPartition(this.#parts, write)
  }

  decideGuard(
    partition: number,
    op: Operation,
    body: Uint8Array,
    nowMs: number,
    results: ByteWriter,
    effects: ByteWriter,
  ): GuardDecision {
    return decideLimitedCall(this.#parts, partition, op, body, nowMs, results, effects)
  }

  removeHidden(limit: number, regionId: number | undefined): number {
    return this.#parts.tagSweeps.hurry(limit, regionId)
  }

  // The following methods follow the entries. A write cancels the loads whose values may predate it (R49), and only a
  // primary feeds the curves.

  keyWritten(partition: number, hash: number): void {
    this.fillLeases.onKeyWritten(partition, hash)
  }

  keysCleared(partition: number, regionId: number, prefix: Uint8Array): void {
    this.fillLeases.onRegionCleared(partition, regionId, prefix)
  }

  deleteRequested(partition: number, regionId: number, hash: number): void {
    this.fillLeases.onKeyWritten(partition, hash)
    this.curves.recordDelete(regionId, hash)
  }

  entryStored(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void {
    this.near.tracker.changed(replica.partition, hash, entry)
    if (replica.role === 'primary') this.curves.recordWrite(regionId, hash, entry)
  }

  entryChanges(partition: number, hash: number): void {
    this.near.tracker.changed(partition, hash)
  }

  expiryChanged(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void {
    if (replica.role === 'primary') this.curves.recordExpiryChange(regionId, hash, entry)
  }

  entryEnds(replica: Replica, regionId: number, hash: number, entry: EntryIndex, effectKind: number): void {
    if (replica.role !== 'primary') return
    if (effectKind === EffectKind.evicted) this.curves.recordEviction(regionId, hash)
    else if (effectKind === EffectKind.expired) this.curves.recordExpiry(regionId, hash, entry)
    else this.curves.recordDelete(regionId, hash)
  }

  entriesCleared({ role, partition }: Replica, regionId: number, prefix: Uint8Array): void {
    if (role === 'primary' && prefix.length === 0) this.curves.recordClear(regionId)
    this.near.tracker.onRegionCleared(partition, regionId)
  }

  entriesHidden(
    { role, partition }: Replica,
    regionId: number,
    tag: Uint8Array,
    effectKind: number,
    isStamped: boolean,
  ): void {
    if (!isStamped) this.fillLeases.onTagInvalidated(partition, regionId, tag)
    if (role === 'primary' && effectKind === EffectKind.tagInvalidated)
      this.curves.recordInvalidation(regionId, this.plane.engine.hashTag(regionId, tag, 0, tag.length))
    this.near.tracker.invalidated(partition, regionId, tag)
  }

  entryRead(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void {
    this.curves.read(replica, regionId, hash, entry)
  }

  expectedKeys(partition: number, regionId: number): ReturnType<PlanePorts['expectedKeys']> {
    return this.fillLeases.keysBeingLoaded(partition, regionId)
  }

  // The following methods follow the roles and the life of the node.

  leadBegan(replica: Replica, formerPrimary: NodeIndex): void {
    this.messages.handover.leadBegan(replica, formerPrimary)
  }

  leadEnds(replica: Replica): void {
    this.messages.handover.leadEnds(replica)
  }

  servingBegan(replica: Replica): void {
    this.locks.began(replica)
  }

  epochChanged({ partition }: Replica): void {
    if (!isRuleEnabled(this.#parts.brokenRules, 'fill-lease-outlasts-epoch'))
      this.fillLeases.endPartitionLeases(partition)
  }

  servingEnded({ partition }: Replica): void {
    if (isRuleEnabled(this.#parts.brokenRules, 'fill-lease-ends-with-role'))
      this.fillLeases.endPartitionLeases(partition)
    this.near.tracker.untrackPartition(partition)
    this.locks.left(partition)
  }

  regionsChanged(topology: Topology, droppedRegionIds: readonly number[]): void {
    this.links.adopt(topology)
    for (const regionId of droppedRegionIds) this.near.tracker.onRegionDropped(regionId)
  }

  rolesChanged(): void {
    this.links.onRolesChanged()
  }

  /** Near caches drop their entries when the primary's lease ends, so each heartbeat has to renew it. */
  get needsHeartbeats(): boolean {
    return this.near.tracker.partitions.size > 0
  }

  heartbeat(visitsPartitions: boolean): void {
    if (visitsPartitions) this.#parts.tagSweeps.tick()
    this.locks.tick()
  }

  expireWaits(): boolean {
    const hasPendingLoads = this.fillLeases.expire()
    return this.locks.expire() || hasPendingLoads
  }

  /**
   * Ends the requests that wait for another client's action, such as an unlock. A stopping node refuses those actions,
   * so the requests would wait in vain.
   */
  endWaits(): void {
    for (const part of [this.locks, this.fillLeases, this.turns, this.watches, this.messages, this.sites])
      part.endWaits()
  }

  close(): void {
    for (const part of [this.messages.handover, this.turns, this.watches, this.sites, ...this.#queues])
      part.close()
    for (const part of [this.fillLeases, this.locks, this.near.unacknowledged, this.#parts.tagSweeps])
      part.close()
  }
}
