/**
 * Receives and distributes committed topologies. Normally a node gets each *decided value*, the encoded changes from
 * one epoch to the next. The value's consensus slot is the new epoch. A node that is too far behind gets the whole
 * topology record instead. A node writes its first record to disk before it uses it.
 */

import { canApplyGradually } from '../consensus/commit-batching.ts'
import type { ConsensusStore } from '../consensus/consensus-store.ts'
import { decodeValue } from '../consensus/decided-value.ts'
import type { TopologyLog } from '../consensus/topology-log.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import { encodeTopology } from '../topology/codec.ts'
import { levelOf } from '../topology/feature-levels/features.ts'
import type { Topology } from '../topology/topology.ts'
import { requireLevel } from '../wire/feature-levels.ts'
import type { ControlMessage } from '../wire/peers/control-frames.ts'
import type { Claimant, RecordClaims } from './claims/record-claims.ts'
import type { ControlLink } from './links/control-link.ts'
import type { ControlLinks } from './links/control-links.ts'
import type { ControlSession } from './links/control-session.ts'
import { type NodeOptions, ownLevels } from './node-options.ts'
import { lineageOf } from './recovery/lineage.ts'

/** What a node that is behind needs to catch up. */
export type MissedCommit =
  | { readonly kind: 'decided'; readonly slot: number; readonly value: Uint8Array }
  | { readonly kind: 'record'; readonly topology: Uint8Array }

export interface TopologyFeedPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly topologyLog: TopologyLog
  readonly links: ControlLinks
  readonly claims: RecordClaims
  /** Undefined until the disk is open. */
  store(): ConsensusStore | undefined
  /** Whether a forced recovery has separated that node from this node (recovery/lineage.ts). */
  isOtherLineage(nodeId: string, lineage: string): boolean
  /** A first record is about to be adopted. */
  onFirstRecord(): void
  /**
   * The topology log has advanced.
   * @param isStored whether the record is on the disk
   */
  adopted(isStored: boolean): void
  failed(error: CacheError): void
}

const FETCH_PAUSE_MS = 50
/**
 * The delay between notifying two nodes of a change that is not urgent. Applying a change blocks a node for
 * milliseconds, so the nodes should not all do it at once.
 */
const STAGGER_MS = 10
/** All nodes are notified within this time. */
const STAGGER_TOTAL_MAX_MS = 100

export class TopologyFeed {
  readonly #options: NodeOptions
  readonly #ports: TopologyFeedPorts
  #lastFetchMs = Number.NEGATIVE_INFINITY
  /** Pending notifications of the last change, one per node. */
  #pendingNotifications: (() => void)[] = []
  #notifyTimer: Timer | undefined
  #refetchTimer: Timer | undefined
  /**
   * Whether the record of a forced recovery is being written. Other changes are ignored during the write, because
   * storing them could overwrite that record.
   */
  #isForcing = false
  #closed = false
  #firstClusterId: string | undefined

  constructor(options: NodeOptions, ports: TopologyFeedPorts) {
    this.#options = options
    this.#ports = ports
  }

  close(): void {
    this.#closed = true
    this.#notifyTimer?.cancel()
    this.#refetchTimer?.cancel()
  }

  /**
   * Learns a decided value.
   * @param fetch requests the missing values before it
   */
  learn(slot: number, value: Uint8Array, fetch: () => void): void {
    const { topologyLog, log } = this.#ports
    if (this.#isForcing) return
    switch (topologyLog.learn(slot, value)) {
      case 'learned':
        this.#ports.adopted(false)
        return
      case 'gap':
        fetch()
        return
      case 'contradiction': {
        const { epoch } = topologyLog
        log.error('a committed change yields a different topology here than on its proposer', { slot, epoch })
        this.#fetchFullRecord()
        return
      }
      case 'known':
    }
  }

  /**
   * Another node sent a whole record.
   * @throws CacheError WRONG_CLUSTER, PROTOCOL_ERROR if this node cannot serve under it
   */
  onRecord(from: Claimant, topology: Topology): void {
    if (topology.epoch <= this.#ports.topologyLog.epoch) return
    this.#check(topology)
    // The handshake could not compare lineages if one of the two nodes had no topology then, so compare them now.
    if (this.#ports.isOtherLineage(from.nodeId, lineageOf(topology)))
      throw new CacheError('WRONG_CLUSTER', `a forced recovery has parted this node from ${from.nodeId}`)
    this.#ports.claims.onRecord(from, topology)
  }

  /**
   * Learns a whole committed record.
   * @param isFounder this node founded the cluster, and notifies the others
   */
  learnRecord(topology: Topology, isFounder = false): void {
    const { topologyLog } = this.#ports
    if (topology.epoch <= topologyLog.epoch || this.#isForcing) return
    const store = this.#ports.store()
    if (store === undefined) return
    if (topologyLog.topology !== undefined) {
      topologyLog.replace(topology)
      this.#ports.adopted(false)
      return
    }
    // While the first record is being stored, that of another cluster may arrive.
    this.#firstClusterId ??= topology.clusterId
    if (topology.clusterId !== this.#firstClusterId) return
    this.#ports.onFirstRecord()
    const encoded = encodeTopology(topology, 'node')
    store
      .saveRecord(topology, () => encoded, { sync: true })
      .then(
        () => {
          if (this.#closed || !topologyLog.replace(topology)) return
          this.#ports.adopted(true)
          if (isFounder) this.#ports.links.sendToAll({ kind: 'record', topology: encoded })
        },
        (error: unknown) => this.#ports.failed(toCacheError(error)),
      )
  }

  /**
   * Adopts the record of a forced recovery, once it is on the disk.
   * @throws CacheError if the write fails, in which case the node cannot continue
   */
  async force(topology: Topology): Promise<void> {
    this.#isForcing = true
    try {
      await this.#ports.store()?.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync: true })
    } catch (error) {
      this.#ports.failed(toCacheError(error))
      throw error
    }
    this.#isForcing = false
    if (!this.#closed && this.#ports.topologyLog.replace(topology)) this.#ports.adopted(true)
  }

  /** Distributes and applies a proposal of this node that was decided. */
  publishDecision(slot: number, value: Uint8Array, sessions: Iterable<ControlSession>): void {
    const links = [...this.#ports.links.all()]
    // Finish sending the previous value first, because a node that sees a gap has to fetch what it missed.
    for (const notify of this.#pendingNotifications) notify()
    // Nodes are notified before this node applies the change: a node that the change removes still learns of it.
    this.#pendingNotifications = links.map((link) => () => link.send({ kind: 'decided', slot, value }))
    const pauseMs = this.#mayStagger(value) ? Math.min(STAGGER_MS, STAGGER_TOTAL_MAX_MS / links.length) : 0
    this.#notifyTimer?.cancel()
    // A change that is not urgent goes to one node after each pause. An urgent change goes to all nodes now.
    if (pauseMs > 0) this.#notifyTimer = this.#ports.scheduler.after(pauseMs, () => this.#notifyNext(pauseMs))
    else this.#notifyNext(0)
    const linkedNodeIds = new Set(links.map((link) => link.peer?.nodeId))
    for (const session of sessions) {
      if (!linkedNodeIds.has(session.peer.nodeId)) session.send({ kind: 'fetched', slot, value })
    }
    // Applying the change takes milliseconds here. The other nodes need not wait for that.
    this.#ports.scheduler.nextTurn(() => {
      if (!this.#closed) this.learn(slot, value, () => this.#fetchFullRecord())
    })
  }

  #mayStagger(value: Uint8Array): boolean {
    return decodeValue(value).changes.every(canApplyGradually)
  }

  #notifyNext(pauseMs: number): void {
    this.#notifyTimer?.cancel()
    this.#notifyTimer = undefined
    if (this.#closed) return
    if (pauseMs === 0) {
      for (const notify of this.#pendingNotifications.splice(0)) notify()
      return
    }
    this.#pendingNotifications.shift()?.()
    if (this.#pendingNotifications.length > 0)
      this.#notifyTimer = this.#ports.scheduler.after(pauseMs, () => this.#notifyNext(pauseMs))
  }

  /** Sends the values after `epoch`, or the whole record. */
  sendMissed(epoch: number, send: (missed: MissedCommit) => void): void {
    const { topologyLog } = this.#ports
    if (epoch >= topologyLog.epoch) return
    const values = epoch === 0 ? undefined : topologyLog.since(epoch)
    if (values === undefined) send({ kind: 'record', topology: topologyLog.encoded })
    else for (const { slot, value } of values) send({ kind: 'decided', slot, value })
  }

  /** Asks a node that knows a later epoch for the missing changes, at most once in FETCH_PAUSE_MS. */
  fetch(link: ControlLink): void {
    if (link.peer !== undefined && this.#ports.claims.isRefuted(link.peer)) return
    const nowMs = this.#ports.clock.monotonicMs()
    const waitMs = this.#lastFetchMs + FETCH_PAUSE_MS - nowMs
    if (waitMs > 0) {
      // A fetch was just sent, but its reply may not include the newest epoch. So fetch again after the pause.
      this.#refetchTimer ??= this.#ports.scheduler.after(waitMs, () => {
        this.#refetchTimer = undefined
        this.fetch(link)
      })
      return
    }
    if (link.send({ kind: 'fetch', epoch: this.#ports.topologyLog.epoch })) this.#lastFetchMs = nowMs
  }

  #fetchFullRecord(): void {
    for (const link of this.#ports.links.all()) if (link.send({ kind: 'fetch', epoch: 0 })) return
  }

  #check(topology: Topology): void {
    const { clusterName, nodeId } = this.#options
    const ownClusterId = this.#ports.topologyLog.topology?.clusterId
    if (topology.clusterName !== clusterName)
      throw new CacheError(
        'WRONG_CLUSTER',
        `received a topology of cluster ${topology.clusterName}, not ${clusterName}`,
      )
    if (ownClusterId !== undefined && topology.clusterId !== ownClusterId) {
      throw new CacheError(
        'WRONG_CLUSTER',
        `${nodeId} belongs to cluster ${ownClusterId}, not ${topology.clusterId}: to have it join that one, move its data directory away`,
      )
    }
    requireLevel(levelOf(topology), ownLevels(this.#options), nodeId)
    if (topology.hashKey === undefined)
      throw new CacheError('PROTOCOL_ERROR', 'received a client topology, which lacks the hash key')
  }
}

/** Converts a missed commit into the form in which it answers a FETCH. */
export function asFetchReply(missed: MissedCommit): ControlMessage {
  return missed.kind === 'decided' ? { ...missed, kind: 'fetched' } : { ...missed, kind: 'fetchedRecord' }
}
