/**
 * Decides when each peer is sent its part of the log. log-sender.ts decides what a frame contains.
 *
 * Messages are the main cost of replication, so a record is sent early only if a write waits for it. It is then sent
 * once all sockets were read, to enough followers for a quorum and to any follower that was sent nothing for LAZY_MS.
 * The other followers receive it within LAZY_MS, in fewer and larger frames. Probes, which a peer must acknowledge
 * although no record is pending, are sent early too.
 *
 * A position in the topology belongs to one process. Another process at that position is another peer, with its own log
 * sender.
 */

import type { Timer } from '../../kernel/scheduler.ts'
import type { Durability, NodeIndex, Topology } from '../../topology/topology.ts'
import { MEDIUM_UNDER_WAY_BYTES_MAX } from '../../wire/frames.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import { EffectKind, writeEffectStart, writeKey } from '../log/effects.ts'
import { NO_NUMBER } from '../log/replication-log.ts'
import type { Effects } from '../log/site-notes.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { LogSender, type LogSenderParts } from './log-sender.ts'

/** Longest delay of records for which no write waits. */
const LAZY_MS = 4

export class LogShipping {
  readonly #parts: LogSenderParts
  readonly #open: (node: NodeIndex) => LogSender
  #peers: (LogSender | undefined)[] = []
  /** The peers that are flushed in the next event-loop turn, once all sockets were read. */
  #eager = new Set<LogSender>()
  /** Peers that must acknowledge a frame sent from now on. */
  #probed = new Set<LogSender>()
  /** The bytes of medium values logged since the last flush. These are large values that travel on the log's stream. */
  #mediumBytes = 0
  #flushDue = false
  #lazyTimer: Timer | undefined
  #closed = false

  /** @param open creates the sender for a new peer */
  constructor(
    parts: LogSenderParts,
    open: (node: NodeIndex) => LogSender = (node) => new LogSender(node, parts),
  ) {
    this.#parts = parts
    this.#open = open
  }

  /**
   * Appends the effect in `log.effect` to the replica's log. Followers receive it within LAZY_MS, or sooner if a write
   * waits for them (`flushFor`).
   * @param nowMs from `log.timeMs`
   */
  append(
    replica: Replica,
    outcome: Outcome | undefined,
    nowMs: number,
    staged: StagedValue | undefined,
  ): void {
    const { log } = this.#parts
    if (log.append(replica, outcome, nowMs, staged)) {
      if (staged !== undefined && log.isMedium(staged.value)) this.#mediumBytes += staged.value.totalBytes
      this.flushLater()
    }
    if (replica.quorum === 1) replica.advance()
  }

  /**
   * Logs the first record of a new primary. Earlier records are committed only together with it (R36).
   * @param cleared regions whose entries the record removes
   * @param more further effects to include in the record
   */
  beginTerm(replica: Replica, cleared: readonly number[] = [], more?: Effects): void {
    const { log } = this.#parts
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.batch, undefined, NO_NUMBER)
    w.varint(0)
    w.varint(cleared.length + (more?.count ?? 0))
    if (more !== undefined) w.raw(more.effects.bytes, 0, more.effects.length)
    for (const regionId of cleared) {
      writeEffectStart(w, log.clearKind(replica.partition, regionId), undefined, NO_NUMBER)
      writeKey(w, regionId, w.bytes, 0, 0)
    }
    this.append(replica, undefined, log.timeMs(replica), undefined)
  }

  /**
   * Adds and removes peers with the topology.
   * @param self this node's index, or −1 if it has no role and therefore no peers
   */
  adopt(before: Topology | undefined, topology: Topology, self: NodeIndex): void {
    const count = Math.max(topology.nodes.length, this.#peers.length)
    for (let node = 0; node < count; node++) {
      const now = topology.nodes[node]
      const old = before?.nodes[node]
      const isSame = now !== undefined && now.nodeId === old?.nodeId && now.incarnation === old.incarnation
      const wanted = now !== undefined && self >= 0 && node !== self
      if (this.#peers[node] !== undefined && (!isSame || !wanted)) {
        this.#peers[node]?.stop()
        this.#peers[node] = undefined
      }
      if (wanted) this.#peers[node] ??= this.#open(node)
    }
  }

  peer(node: NodeIndex): LogSender | undefined {
    return this.#peers[node]
  }

  /** Whether a medium value of that size may travel to the peer with its record. */
  hasRoom(node: NodeIndex, bytes: number): boolean {
    return (this.#peers[node]?.inFlightBytes ?? 0) + this.#mediumBytes + bytes <= MEDIUM_UNDER_WAY_BYTES_MAX
  }

  /** Whether the peer is linked and answers. */
  isAvailable(node: NodeIndex): boolean {
    return this.#peers[node]?.available ?? false
  }

  /** The number of in-sync replicas, this node included, that can be expected to acknowledge now. */
  available(replica: Replica): number {
    let count = 1
    for (const member of replica.members) {
      if (member.state !== 'needs-sync' && this.#peers[member.node]?.available === true) count++
    }
    return count
  }

  /** How long the peer has been silent, in milliseconds; undefined when it is not linked. */
  silenceMs(node: NodeIndex): number | undefined {
    const peer = this.#peers[node]
    return peer?.linked ? this.#parts.clock.monotonicMs() - peer.lastAckMs : undefined
  }

  /**
   * A client session's watermark (its lowest unfinished operation) has advanced. Peers receive it with the next
   * records.
   */
  moved(session: SessionOutcomes): void {
    for (const peer of this.#peers) peer?.moved.add(session)
  }

  /** Sends pending records early to as many followers as a waiting write with this durability needs. */
  flushFor(replica: Replica, by: Durability): void {
    let needed = by === 'all' ? replica.members.length : by === 'quorum' ? replica.quorum - 1 : 0
    const nowMs = this.#parts.clock.monotonicMs()
    for (const member of replica.members) {
      const peer = this.#peers[member.node]
      if (peer === undefined || !peer.available || member.state === 'needs-sync') continue
      if (needed > 0 || nowMs - peer.lastSentMs >= LAZY_MS) this.#eager.add(peer)
      needed--
    }
    if (needed > 0) this.flushSoon()
    else if (this.#eager.size > 0) this.#flushEagerSoon()
  }

  /** Sends each member a frame in the next event-loop turn: pending records, or an empty one. */
  probe(replica: Replica): void {
    for (const member of replica.members) {
      const peer = this.#peers[member.node]
      if (peer === undefined) continue
      this.#eager.add(peer)
      this.#probed.add(peer)
    }
    this.#flushEagerSoon()
  }

  /** Sends every peer a frame to acknowledge in the next event-loop turn. */
  probeAll(): void {
    for (const peer of this.#peers) if (peer !== undefined) this.#probed.add(peer)
    this.flushSoon()
  }

  /**
   * Whether any peer that answered after `sinceMs` has yet to acknowledge a frame sent after `stamp` (`FrameStamps`).
   */
  isAwaited(stamp: number, sinceMs: number): boolean {
    return this.#peers.some(
      (peer) => peer?.linked === true && peer.ackedStamp <= stamp && peer.lastAckMs > sinceMs,
    )
  }

  /** Sends pending records to every peer in the next event-loop turn. */
  flushSoon(): void {
    for (const peer of this.#peers) if (peer !== undefined) this.#eager.add(peer)
    this.#flushEagerSoon()
  }

  /** Sends pending records to every peer within LAZY_MS. */
  flushLater(): void {
    if (this.#closed) return
    this.#lazyTimer ??= this.#parts.scheduler.after(LAZY_MS, () => {
      this.#lazyTimer = undefined
      this.#mediumBytes = 0
      for (const peer of this.#peers) peer?.flush()
    })
  }

  /**
   * Sends each peer an empty frame, whatever else it was sent (R59), and asks again for missing answers.
   * @param silentMs a peer silent for this long counts as unavailable
   */
  heartbeat(silentMs: number): void {
    for (const peer of this.#peers) {
      if (peer === undefined) continue
      peer.flush()
      peer.heartbeat()
      peer.offerAgain()
      peer.checkSilence(silentMs)
      peer.askAgain()
      peer.flush()
    }
  }

  /** The heartbeat of a node that has no records to send, and whose peers all answer. */
  idleHeartbeat(): void {
    for (const peer of this.#peers) peer?.alternateHeartbeat()
  }

  /** Repeats unanswered requests for log positions, and offers refused records again. `heartbeat` does this too. */
  askAgain(): void {
    for (const peer of this.#peers) {
      peer?.askAgain()
      peer?.offerAgain()
    }
  }

  /** Whether a linked peer has not answered for more than `silentMs`. */
  isAnySilent(silentMs: number): boolean {
    const sinceMs = this.#parts.clock.monotonicMs() - silentMs
    return this.#peers.some((peer) => peer?.linked === true && peer.lastAckMs < sinceMs)
  }

  /** Stops all scheduled flushes. */
  close(): void {
    this.#closed = true
    this.#lazyTimer?.cancel()
  }

  /** Stops sending on all streams. */
  unlink(): void {
    for (const peer of this.#peers) peer?.stop()
  }

  #flushEagerSoon(): void {
    if (this.#flushDue || this.#closed) return
    this.#flushDue = true
    // `endOfTurn` would run after each socket's callback. `nextTurn` lets the requests of all clients share a frame.
    this.#parts.scheduler.nextTurn(this.#flushEager)
  }

  readonly #flushEager = (): void => {
    this.#flushDue = false
    this.#mediumBytes = 0
    if (this.#closed) return
    for (const peer of this.#probed) peer.probe()
    for (const peer of this.#eager) peer.flushUnlessBusy()
    // A new set is faster than `Set.clear`, which also allocates in V8's old generation.
    this.#eager = new Set()
    if (this.#probed.size > 0) this.#probed = new Set()
  }
}
