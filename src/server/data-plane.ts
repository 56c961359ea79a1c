/**
 * The parts of a node that exist once a topology is committed: its memory, its replicas, the dispatcher, and
 * maintenance (maintenance.ts). features/features.ts builds a data plane together with its features.
 */

import { ForeseenRing } from '../control/foreseen-ring.ts'
import { Handovers } from '../control/handovers.ts'
import type { NodeCalls } from '../control/node-calls.ts'
import { failureTimes, type NodeOptions } from '../control/node-options.ts'
import { Engine } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { ConnectionBudget } from '../kernel/memory/connection-budget.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import type { Uncompress } from '../replication/primary/atomic-group.ts'
import { Replicator, type ReplicatorPorts } from '../replication/replicator.ts'
import type { ClusterPort } from '../replication/state/cluster/cluster-port.ts'
import { AccessTable } from '../security/access.ts'
import { changedPartitions, writePartitionChanges } from '../topology/partition-changes.ts'
import { RecordEncoder } from '../topology/record-encoder.ts'
import { NO_SECURITY } from '../topology/security-record.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'
import { beginFrame, FrameType, finishFrame } from '../wire/frames.ts'
import { Dispatcher } from './dispatcher.ts'
import type { PlanePorts } from './feature-ports.ts'
import { Maintenance } from './maintenance.ts'
import { RegionCounters } from './region-counters.ts'
import { ScanRequests } from './scan-requests.ts'
import { UploadBudget } from './uploads.ts'

export interface DataPlanePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly log: Log
  readonly memory: MemoryAccount
  readonly connections: ConnectionBudget
  readonly uncompress: Uncompress
  readonly options: NodeOptions
  /** The cluster functions that replication needs; undefined when the topology never changes. */
  readonly cluster?: ClusterPort
  readonly calls?: NodeCalls
  readonly differed?: ReplicatorPorts['differed']
  readonly emptied?: ReplicatorPorts['emptied']
  readonly brokenRules?: BrokenRules | undefined
}

export class DataPlane<Features extends PlanePorts = PlanePorts> {
  readonly features: Features
  readonly clusterId: string
  #topology: Topology
  /** Encoded on first use, once for all clients. */
  #clientTopology: Uint8Array | undefined
  #topologyFrame: Uint8Array | undefined
  /** TOPOLOGY_CHANGE frames, by the epoch from which they lead to the present topology. */
  readonly #changeFrames = new Map<number, Uint8Array | undefined>()
  readonly engine: Engine
  readonly replicator: Replicator
  readonly dispatcher: Dispatcher
  readonly scans: ScanRequests
  /** The access rules of the cluster. */
  readonly access: AccessTable = new AccessTable()
  readonly counters: RegionCounters = new RegionCounters()
  /** Space for values that clients are uploading. */
  readonly uploadRoom: UploadBudget
  readonly #ports: DataPlanePorts
  readonly #clientEncoder = new RecordEncoder('client')
  readonly maintenance: Maintenance
  readonly #handovers: Handovers
  readonly #foreseenRing: ForeseenRing
  #selfIndex: NodeIndex

  /**
   * @param self this node's position in the topology, or −1 if it has no role
   * @param features are not used before `start`, so they may still be under construction
   */
  constructor(topology: Topology, self: NodeIndex, ports: DataPlanePorts, features: Features) {
    if (topology.hashKey === undefined) throw new CacheError('INTERNAL', 'a topology without its hash key')
    this.#ports = ports
    const { clock, scheduler, work, log, memory, uncompress, options } = ports
    this.features = features
    this.#topology = topology
    this.#selfIndex = self
    this.clusterId = topology.clusterId
    this.engine = new Engine({
      hashKey: topology.hashKey,
      memory,
      buildIndexesSoon: () => this.maintenance.indexing.wake(),
      brokenRules: ports.brokenRules,
    })
    this.engine.setWallClock(work.clock.wallMs(), work.clock.monotonicMs())
    this.maintenance = new Maintenance({
      work,
      engine: this.engine,
      memory,
      replicator: () => this.replicator,
    })
    this.replicator = new Replicator(
      {
        engine: this.engine,
        clock,
        scheduler,
        work,
        features,
        memory,
        log,
        uncompress,
        removed: (regionId, why) => this.counters.recordRemoval(regionId, why),
        read: (regionId, isHit) => this.counters[isHit ? 'recordHit' : 'recordMiss'](regionId),
        maintenance: this.maintenance.timer,
        cluster: ports.cluster,
        differed: ports.differed,
        emptied: ports.emptied,
        brokenRules: ports.brokenRules,
      },
      {
        backlogBytes: options.backlogBytes,
        clearedPerTurn: options.clearedPerTurn,
        mediumBytesMax: options.mediumBytesMax,
        failureTimes: failureTimes(options),
        replicaTimeoutMs: options.replicaTimeoutMs,
        keyBytesMax: options.keyBytesMax,
        valueBytesMax: options.valueBytesMax,
        stagingBytes: 8 * options.valueBytesMax,
        timeoutMaxMs: options.timeoutMaxMs,
      },
    )
    // A node of 1.5.0 makes this call before it assumes a session's watermark, and refuses the write if the call is unknown.
    ports.calls?.serve({ name: 'assumed-watermarks', request: {}, reply: {} }, async () => ({}))
    this.uploadRoom = new UploadBudget(
      Math.max(4 * options.valueBytesMax, options.memoryLimitBytes / 8),
      memory,
    )
    this.#adoptAccessRules(topology)
    this.dispatcher = new Dispatcher(
      {
        engine: this.engine,
        replicator: this.replicator,
        features,
        clock,
        counters: this.counters,
        nodeId: options.nodeId,
        limits: options,
        brokenRules: ports.brokenRules,
        stats: (regionId) => JSON.stringify(this.regionStats(regionId)),
      },
      new ByteWriter(4096),
    )
    this.scans = new ScanRequests({
      features,
      engine: this.engine,
      replicator: this.replicator,
      clock,
      nodeId: options.nodeId,
      brokenRules: ports.brokenRules,
    })
    this.#foreseenRing = new ForeseenRing(scheduler)
    this.#handovers = new Handovers({
      clock,
      scheduler,
      topology: () => this.#topology,
      self: () => this.#selfIndex,
      calls: ports.calls,
      reaches: (node) => this.replicator.shipping.isAvailable(node),
      isServing: () => work.hasCalls,
      move: (partition, node) =>
        ports.cluster?.isStopping?.(node) !== true && this.replicator.movePrimary(partition, node),
    })
  }

  /** Takes on the roles of the first topology. */
  start(): void {
    this.replicator.adopt(this.#topology, this.#selfIndex)
  }

  get topology(): Topology {
    return this.#topology
  }

  get memory(): MemoryAccount {
    return this.#ports.memory
  }

  /** The encoded topology in the form for clients. */
  get clientTopology(): Uint8Array {
    this.#clientTopology ??= this.#clientEncoder.encode(this.#topology)
    return this.#clientTopology
  }

  /** The TOPOLOGY frame, shared by all clients. Callers must not change its bytes. */
  get topologyFrame(): Uint8Array {
    if (this.#topologyFrame === undefined) {
      const { clientTopology } = this
      const w = new ByteWriter(16 + clientTopology.length)
      beginFrame(w, FrameType.topology)
      w.blob(clientTopology)
      this.#topologyFrame = finishFrame(w)
    }
    return this.#topologyFrame
  }

  /**
   * The frame that brings a client from an earlier topology to the present one, shared by all clients. Callers must not
   * change its bytes.
   * @returns undefined if nothing changed that clients see
   */
  frameSince(earlier: Topology): Uint8Array | undefined {
    if (this.#changeFrames.has(earlier.epoch)) return this.#changeFrames.get(earlier.epoch)
    const changed = changedPartitions(earlier, this.#topology, 'client')
    const frame = changed === undefined ? this.topologyFrame : this.#changeFrame(earlier, changed)
    this.#changeFrames.set(earlier.epoch, frame)
    return frame
  }

  #changeFrame(earlier: Topology, changed: readonly number[]): Uint8Array | undefined {
    if (changed.length === 0) return undefined
    const w = new ByteWriter(64 + 10 * changed.length)
    beginFrame(w, FrameType.topologyChange)
    writePartitionChanges(w, earlier, this.#topology, changed, 'client')
    return finishFrame(w)
  }

  /**
   * Adopts a newer topology of the same cluster; ignores an older one.
   * @param self this node's position in it, or −1 if it has no role.
   */
  adopt(topology: Topology, self: NodeIndex): void {
    if (topology.epoch <= this.#topology.epoch) return
    this.#topology = topology
    this.#selfIndex = self
    this.#clientTopology = undefined
    this.#topologyFrame = undefined
    this.#changeFrames.clear()
    this.#adoptAccessRules(topology)
    this.replicator.adopt(topology, self)
    this.#handovers.adopted()
    this.#foreseenRing.onTopology(topology, self)
  }

  #adoptAccessRules(topology: Topology): void {
    const { security, regions } = topology
    const { rules } = security ?? NO_SECURITY
    this.access.adopt(rules.length > 0 ? rules : (this.#ports.options.access ?? rules), regions)
  }

  /** Statistics of one region on this node. `entries` and `bytes` cover the partitions of which it is primary. */
  regionStats(regionId: number): object {
    const { options, memory } = this.#ports
    const { entries, bytes } = this.engine.regionStats(regionId)
    return {
      node: options.nodeId,
      entries,
      bytes,
      ...this.counters.counts(regionId),
      memoryBytes: memory.totalBytes,
      memoryLimitBytes: memory.limitBytes,
    }
  }

  close(): void {
    this.maintenance.close()
    this.#handovers.close()
    this.#foreseenRing.close()
    this.replicator.close()
  }
}
