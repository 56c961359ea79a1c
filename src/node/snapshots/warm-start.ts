/**
 * Loads the node's partitions from its snapshots before it joins the cluster (docs/reference/storage.md, "Snapshots").
 *
 * - Loaded data is unconfirmed. As a learner, the node keeps what equals the primary's data and copies the rest. It
 *   never serves the data before that, unless the partition starts over with it
 *   (docs/internals/replication/recovery.md, "Loss of a majority").
 * - Each partition comes from the newest intact snapshot that has it. After damage, the partition is therefore older or
 *   missing. A saved state is skipped as *abandoned* if the stored topology shows that the partition has since started
 *   over without it (R165).
 * - Loading ends with the signal, even if the disk hangs. What is loaded by then is used.
 * - Partitions that no other node has come first.
 * - Loading may use half of the reserve above the watermark, the memory level at which eviction begins. A full node was
 *   at its watermark when it stopped, or above it if its limit is small.
 * - Beyond that, as after a change to a lower limit, it evicts from what it has loaded. It leaves partitions out only if
 *   that does not help, because if all nodes restart, a partition that each of them leaves out is lost.
 */

import type { Engine } from '../../engine/engine.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import { STEP_BYTES, URGENT, type WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { Observer } from '../../observability/observer.ts'
import { ROOM_SHARE_MIN } from '../../replication/memory/entry-room.ts'
import type { SpareCopies } from '../../replication/state/replicas/spare-copies.ts'
import type { SnapshotManifest, SnapshotPosition } from '../../snapshot/manifest.ts'
import type { RecordSource } from '../../snapshot/read-ahead.ts'
import type { SnapshotLibrary } from '../../snapshot/snapshot-library.ts'
import { isAbandoned } from '../../topology/abandoned-ranges.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import type { Topology } from '../../topology/topology.ts'

const WARNINGS_MAX = 10
/** Partitions loaded at the same time: while one waits for the disk, the other is put into memory. */
const LOADS_AT_ONCE = 2
/** The share of the memory between the watermark and the limit that loading may use. */
const RESERVE_SHARE = 0.5

export interface WarmStartPorts {
  readonly library: SnapshotLibrary
  readonly engine: Engine
  readonly spares: Pick<SpareCopies, 'beginLoading' | 'endLoading'>
  readonly memory: MemoryAccount
  readonly clock: Clock
  readonly work: WorkScheduler
  readonly log: Log
  readonly observer: Observer
}

/** Resolves when loading ends; never rejects. @returns whether all data found could be read */
export async function warmStart(
  topology: Topology,
  nodeId: string,
  ports: WarmStartPorts,
  signal: AbortSignal,
): Promise<boolean> {
  const { library, clock, log } = ports
  const snapshots = library.list().filter(({ clusterId }) => clusterId === topology.clusterId)
  if (snapshots.length === 0) {
    const otherClusterCount = library.list().length
    const unusable = library.unusable().length
    if (otherClusterCount + unusable > 0)
      log.warn('no snapshot of this cluster can be used: the node starts empty', {
        clusterId: topology.clusterId,
        ofOtherClusters: otherClusterCount,
        unusable,
      })
    return true
  }
  const begunMs = clock.monotonicMs()
  const loader = new Loader(topology, snapshots.toReversed(), ports, signal)
  const solePartitions = solePartitionsOf(topology, nodeId)
  // The stored topology may be older than a partition that the node was handed just before it stopped.
  const partitionQueue = new Set([
    ...solePartitions,
    ...partitionsOf(topology, nodeId),
    ...(snapshots.at(-1)?.partitions ?? []),
  ]).values()
  const loadRemaining = async (): Promise<void> => {
    for (const partition of partitionQueue) if (!(await loader.load(partition))) break
  }
  ports.memory.isLoading = true
  await Promise.all(Array.from({ length: LOADS_AT_ONCE }, loadRemaining))
  // The partitions that were loaded last have not given up their share yet.
  if (loader.evicted > 0) await loader.evictToWatermark()
  ports.memory.isLoading = false
  loader.reportDamage()
  const { partitions, entries, expired, evicted, ofUnknownRegions, failed } = loader
  log.info('loaded from snapshots', {
    newest: snapshots.at(-1)?.id,
    partitions: partitions.length,
    entries,
    expired,
    evicted,
    ofUnknownRegions,
    failed,
    ms: Math.round(clock.monotonicMs() - begunMs),
  })
  return !loader.foundDamage
}

class Loader {
  readonly #topology: Topology
  /** Newest first. */
  readonly #snapshots: readonly { readonly id: string; readonly partitions: ReadonlySet<number> }[]
  readonly #ports: WarmStartPorts
  readonly #signal: AbortSignal
  readonly #records: RecordSource
  /** Ends each read that is under way. They share one abort listener, because a listener for each would be costly. */
  readonly #abortReads = new Set<() => void>()
  /** The eviction that is under way, for which all loads wait. */
  #evicting: Promise<void> | undefined
  readonly partitions: number[] = []
  entries = 0
  expired = 0
  evicted = 0
  ofUnknownRegions = 0
  /** For each damaged snapshot, the first partition that could not be read, and how many could not. */
  readonly #damage = new Map<
    string,
    { readonly partition: number; readonly error: CacheError; count: number }
  >()
  /** For each snapshot, a promise that settles once its tag invalidation stamps are merged into the engine. */
  readonly #invalidationStamps = new Map<string, Promise<void>>()
  /** Partitions that are in a snapshot but could not be read from any. */
  failed = 0

  constructor(
    topology: Topology,
    snapshots: readonly SnapshotManifest[],
    ports: WarmStartPorts,
    signal: AbortSignal,
  ) {
    this.#snapshots = snapshots.map(({ id, partitions }) => ({ id, partitions: new Set(partitions) }))
    this.#topology = topology
    this.#ports = ports
    this.#signal = signal
    this.#records = ports.library.readAhead()
    signal.addEventListener('abort', () => {
      for (const abort of this.#abortReads) abort()
    })
  }

  get foundDamage(): boolean {
    return this.#damage.size > 0
  }

  /** Raises one event per damaged snapshot, however many partitions are affected. */
  reportDamage(): void {
    const { observer } = this.#ports
    for (const [snapshot, { partition, error, count }] of this.#damage) {
      observer.count('ringcache_snapshot_partitions_unusable_total', {}, count)
      observer.raise('snapshot.unusable', {
        message: `${count} partitions cannot be loaded from snapshot ${snapshot}; the first is partition ${partition}: ${error.message}`,
        subject: snapshot,
        details: { snapshot, partitions: count, partition, code: error.code },
      })
    }
  }

  /** @returns false when loading must end */
  async load(partition: number): Promise<boolean> {
    const { memory, log } = this.#ports
    const bytesMax = memory.highBytes + RESERVE_SHARE * (memory.fullBytes - memory.highBytes)
    const candidates = this.#snapshots.filter(({ partitions }) => partitions.has(partition))
    let abandonedCount = 0
    for (const { id } of candidates) {
      // The loads that were under way may have filled the room again.
      for (let evicted = -1; memory.busyBytes >= bytesMax && evicted < this.evicted;) {
        evicted = this.evicted
        await this.evictToWatermark()
      }
      if (this.#signal.aborted || memory.busyBytes >= bytesMax) {
        const why = this.#signal.aborted ? 'loading timed out' : 'the memory is full'
        log.warn('loading from snapshots ended early', { partition, why })
        return false
      }
      const error = await this.#loadFrom(id, partition, abandonedCount > 0)
      if (error === undefined) return true
      if (error === 'abandoned') {
        abandonedCount++
        continue
      }
      if (error.code === 'ABORTED' || error.code === 'OVERLOADED') continue
      const damage = this.#damage.getOrInsertComputed(id, () => ({ partition, error, count: 0 }))
      damage.count++
      if (this.failed < WARNINGS_MAX)
        log.warn('a partition cannot be loaded from a snapshot', {
          partition,
          snapshot: id,
          why: error.message,
        })
    }
    if (candidates.length > abandonedCount) this.failed++
    return true
  }

  evictToWatermark(): Promise<void> {
    this.#evicting ??= this.#evict().finally(() => {
      this.#evicting = undefined
    })
    return this.#evicting
  }

  async #evict(): Promise<void> {
    const { engine, memory, clock, work } = this.#ports
    const excessBytes = Math.min(
      memory.busyBytes - engine.reusableBytes - memory.highBytes,
      engine.entriesBytes - memory.limitBytes * ROOM_SHARE_MIN,
    )
    const steps = engine.evictUnled(
      [...this.partitions],
      excessBytes,
      clock.monotonicMs(),
      () => this.evicted++,
    )
    const compact = (): boolean => {
      engine.releaseIdle()
      return (
        memory.busyBytes > memory.highBytes && (engine.compact(STEP_BYTES) > 0 || engine.maintain(STEP_BYTES))
      )
    }
    while (!this.#signal.aborted && (steps.next().done !== true || compact()))
      if (work.isSliceOver()) await work.turn('snapshot', URGENT)
  }

  /** `Promise.race` with one promise for the abort would keep all results in memory, with their saved logs. */
  #unlessAborted<T>(reading: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const abort = (): void => reject(new CacheError('ABORTED', 'loading timed out'))
      this.#abortReads.add(abort)
      void reading.then(resolve, reject).then(() => this.#abortReads.delete(abort))
      if (this.#signal.aborted) abort()
    })
  }

  /** Discards the saved state if the partition has started over without it. @returns whether it was discarded */
  #discardIfAbandoned(partition: number, { lastEpoch, lastSequence }: SnapshotPosition): boolean {
    if (!isAbandoned(this.#topology.partitions[partition], { epoch: lastEpoch, sequence: lastSequence }))
      return false
    this.#ports.spares.endLoading(partition, undefined)
    return true
  }

  /** @param readsPositionFirst whether to read the position before the entries, which costs another disk access */
  async #loadFrom(
    id: string,
    partition: number,
    readsPositionFirst: boolean,
  ): Promise<CacheError | 'abandoned' | undefined> {
    const { library, engine, spares, clock } = this.#ports
    if (!spares.beginLoading(partition)) return undefined
    try {
      // Each read races against the abort, so that a hanging disk cannot block the start.
      const summary = readsPositionFirst && (await this.#unlessAborted(library.summary(id, partition)))
      if (summary && this.#discardIfAbandoned(partition, summary)) return 'abandoned'
      // Load the snapshot's invalidation stamps, the logical times at which tags were invalidated, before its entries.
      // Without the stamps, an invalidated entry could appear valid (R129).
      const invalidationStamps =
        this.#invalidationStamps.get(id) ?? library.loadInvalidationStamps(id, engine.invalidationStamps)
      this.#invalidationStamps.set(id, invalidationStamps)
      await this.#unlessAborted(invalidationStamps)
      const result = await this.#unlessAborted(
        library.loadInto(id, partition, engine, {
          nowMs: clock.wallMs(),
          urgency: URGENT,
          signal: this.#signal,
          records: this.#records,
        }),
      )
      if (result === undefined) {
        spares.endLoading(partition, undefined)
        return undefined
      }
      if (this.#discardIfAbandoned(partition, result.summary)) return 'abandoned'
      const { lastEpoch, lastSequence, clockMs: savedClockMs, stop: savedStop } = result.summary
      // The partition's clock must not go back, even if the wall clock did. Otherwise loaded entries would look newer
      // than a later invalidation (R57).
      const clockMs = Math.max(savedClockMs, clock.wallMs() + result.aheadMs)
      const stop = savedStop && { ...savedStop, log: Buffer.from(savedStop.log, 'base64') }
      const isOfEarlierLevel = !isSupported(this.#topology, 'keepAfterLoss')
      spares.endLoading(partition, {
        epoch: lastEpoch,
        sequence: lastSequence,
        clockMs,
        stop,
        isOfEarlierLevel,
      })
      this.partitions.push(partition)
      this.entries += result.loaded
      this.expired += result.expired
      this.ofUnknownRegions += result.ofUnknownRegions
      return undefined
    } catch (error) {
      spares.endLoading(partition, undefined)
      return toCacheError(error)
    }
  }
}

/** The partitions that only this node has: no other node took them at its stop, or it was their only replica. */
function solePartitionsOf({ nodes, partitions }: Topology, nodeId: string): ReadonlySet<number> {
  const kept = nodes.flatMap((node) => (node.nodeId === nodeId ? (node.kept ?? []) : []))
  const unreplicated = partitions.flatMap(({ inSync }, partition) =>
    inSync.every((node) => nodes[node]?.nodeId === nodeId) ? partition : [],
  )
  return new Set([...kept, ...unreplicated])
}

/** Partitions that the node held when this topology was saved, and those that the ring places on it. */
function partitionsOf(topology: Topology, nodeId: string): number[] {
  const ownIndexes = new Set(topology.nodes.flatMap((node, index) => (node.nodeId === nodeId ? [index] : [])))
  const wanted = wantedPlacement(topology)
  return topology.partitions.flatMap(({ inSync, learners, unsettled }, partition) => {
    const isHeld =
      inSync.some((node) => ownIndexes.has(node)) ||
      learners.some(({ node }) => ownIndexes.has(node)) ||
      unsettled.some(({ members }) => members.some((node) => ownIndexes.has(node))) ||
      wanted[partition]?.some((node) => ownIndexes.has(node)) === true
    return isHeld ? [partition] : []
  })
}
