/**
 * Decides when each peer is sent its part of the log. log-sender.ts decides what a frame contains.
 *
 * Messages are the main cost of replication, so a record is sent early only if a write waits for it. It is then sent
 * once all sockets were read, to enough followers for a quorum and to any follower that was sent nothing for LAZY_MS.
 * The other followers receive it within LAZY_MS, in fewer and larger frames. Probes, which a peer must acknowledge
 * although no record is pending, are sent early too.
 *
 * A peer is one process. If another process takes over its node index in the topology, that process gets a new log
 * sender.
 *
 * Each message costs both nodes about as much as five small operations. With three copies and few writes among many
 * reads, sending every record to all followers at once would be most of a node's work. The price of the delay is that a
 * read from a follower may be LAZY_MS older under load.
 *
 * A write with the durability `all` is sent early to all followers, and a write with `one` to none. LAZY_MS counts for
 * each follower from its oldest unsent record, so the timer sends nothing while writes reach the followers in turn. If
 * a chosen follower hangs, another one completes the quorum LAZY_MS later, without a timeout.
 */

import { afterInput, type Timer } from '../../kernel/scheduler.ts'
import { isVacant } from '../../topology/apply-nodes.ts'
import type { Durability, NodeIndex, Topology } from '../../topology/topology.ts'
import { MEDIUM_UNDER_WAY_BYTES_MAX } from '../../wire/frames.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import { EffectKind, writeEffectStart, writeKey } from '../log/effects.ts'
import { NO_NUMBER } from '../log/replication-log.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Effects } from '../state/feature-ports.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import { LogSender, type LogSenderParts } from './log-sender.ts'

/** Longest delay of records for which no write waits. */
const LAZY_MS = 4

export class LogShipping {
  readonly #parts: LogSenderParts
  readonly #createSender: (node: NodeIndex) => LogSender
  #peers: (LogSender | undefined)[] = []
  /** The peers that are flushed once all sockets were read. */
  #peersToFlush = new Set<LogSender>()
  /**
   * The peers to probe at the next flush. Each must acknowledge a frame sent after the probe was requested, because the
   * acknowledgement of an older frame does not show that the peer still follows this primary.
   */
  #peersToProbe = new Set<LogSender>()
  /** The bytes of medium values logged since the last flush. These are large values that travel on the log's stream. */
  #mediumBytes = 0
  #isFlushScheduled = false
  #lazyTimer: Timer | undefined
  #closed = false

  /** @param createSender creates the sender for a new peer */
  constructor(
    parts: LogSenderParts,
    createSender: (node: NodeIndex) => LogSender = (node) => new LogSender(node, parts),
  ) {
    this.#parts = parts
    this.#createSender = createSender
  }

  /**
   * Appends the encoded result of a write, which is in `log.effect`, to the replica's log. Followers receive it within
   * LAZY_MS, or sooner if a write waits for them (`flushFor`).
   * @param nowMs the partition's time, from `log.timeMs`
   * @param staged the write's large value, if it is sent separately from the record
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
   * @param clearedRegionIds regions whose entries the record removes
   * @param extraEffects further effects to include in the record
   */
  beginTerm(replica: Replica, clearedRegionIds: readonly number[] = [], extraEffects?: Effects): void {
    const { log } = this.#parts
    const w = log.effect
    w.clear()
    writeEffectStart(w, EffectKind.batch, undefined, NO_NUMBER)
    w.varint(0)
    w.varint(clearedRegionIds.length + (extraEffects?.count ?? 0))
    if (extraEffects !== undefined) w.raw(extraEffects.effects.bytes, 0, extraEffects.effects.length)
    for (const regionId of clearedRegionIds) {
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
      const current = topology.nodes[node]
      const previous = before?.nodes[node]
      const isSameProcess =
        current !== undefined &&
        current.nodeId === previous?.nodeId &&
        current.incarnation === previous.incarnation
      const needsSender = current !== undefined && self >= 0 && node !== self && !isVacant(topology, node)
      if (this.#peers[node] !== undefined && (!isSameProcess || !needsSender)) {
        this.#peers[node]?.stop()
        this.#peers[node] = undefined
      }
      if (needsSender) this.#peers[node] ??= this.#createSender(node)
    }
  }

  peer(node: NodeIndex): LogSender | undefined {
    return this.#peers[node]
  }

  /** Whether a medium value of that size may travel to the peer with its record. */
  hasRoom(node: NodeIndex, bytes: number): boolean {
    return (this.#peers[node]?.inFlightBytes ?? 0) + this.#mediumBytes + bytes <= MEDIUM_UNDER_WAY_BYTES_MAX
  }

  /** Whether the peer is connected and has answered recently. */
  isAvailable(node: NodeIndex): boolean {
    return this.#peers[node]?.available ?? false
  }

  /** The number of in-sync replicas, this node included, that can be expected to acknowledge now. */
  availableReplicaCount(replica: Replica): number {
    let count = 1
    for (const member of replica.members) if (this.#availablePeer(member) !== undefined) count++
    return count
  }

  /** How long the peer has been silent, in milliseconds; undefined when it is not linked. */
  silenceMs(node: NodeIndex): number | undefined {
    const peer = this.#peers[node]
    return peer?.linked ? this.#parts.clock.monotonicMs() - peer.lastAckMs : undefined
  }

  /**
   * A client session's watermark (its lowest unfinished operation) has advanced. Peers receive it with the next
   * records. A peer that is not linked may never return, and is sent all watermarks if it does.
   */
  onWatermarkAdvanced(session: SessionOutcomes): void {
    for (const peer of this.#peers) if (peer?.linked === true) peer.pendingWatermarks.add(session)
  }

  /** Sends pending records early to as many followers as a waiting write with this durability needs. */
  flushFor(replica: Replica, durability: Durability): void {
    const acksNeeded =
      durability === 'all' ? replica.members.length : durability === 'quorum' ? replica.quorum - 1 : 0
    const nowMs = this.#parts.clock.monotonicMs()
    let availableCount = 0
    for (const member of replica.members) {
      const peer = this.#availablePeer(member)
      if (peer === undefined) continue
      availableCount++
      if (nowMs - peer.lastSentMs >= LAZY_MS || this.#rankOf(peer, replica, nowMs) < acksNeeded)
        this.#peersToFlush.add(peer)
    }
    if (availableCount < acksNeeded) this.flushSoon()
    else if (this.#peersToFlush.size > 0) this.#flushEagerSoon()
  }

  /** Sends each member a frame once all sockets were read: pending records, or an empty one. */
  probe(replica: Replica): void {
    for (const member of replica.members) {
      const peer = this.#peers[member.node]
      if (peer === undefined) continue
      this.#peersToFlush.add(peer)
      this.#peersToProbe.add(peer)
    }
    this.#flushEagerSoon()
  }

  /** Sends every peer a frame to acknowledge once all sockets were read. */
  probeAll(): void {
    for (const peer of this.#peers) if (peer !== undefined) this.#peersToProbe.add(peer)
    this.flushSoon()
  }

  /**
   * Whether an acknowledgement is outstanding for the frames after `stamp`, which is a number from `FrameStamps`. Peers
   * that have not answered since `sinceMs` are ignored.
   */
  awaitsAckAfter(stamp: number, sinceMs: number): boolean {
    return this.#peers.some(
      (peer) => peer?.linked === true && peer.ackedStamp <= stamp && peer.lastAckMs > sinceMs,
    )
  }

  /** Sends pending records to every peer once all sockets were read. */
  flushSoon(): void {
    for (const peer of this.#peers) if (peer !== undefined) this.#peersToFlush.add(peer)
    this.#flushEagerSoon()
  }

  /** Sends pending records to every peer within LAZY_MS. */
  flushLater(): void {
    if (this.#closed) return
    const { clock, scheduler } = this.#parts
    for (const peer of this.#peers)
      if (peer?.unflushedSinceMs === Number.POSITIVE_INFINITY) peer.unflushedSinceMs = clock.monotonicMs()
    this.#lazyTimer ??= scheduler.after(LAZY_MS, this.#flushLazy)
  }

  /**
   * Sends each peer an empty frame, even if it was just sent records (R59), and repeats unanswered requests.
   * @param silentMs a peer that is silent for this long counts as unavailable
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
  stopSenders(): void {
    for (const peer of this.#peers) peer?.stop()
  }

  #availablePeer({ node, state }: FollowerProgress): LogSender | undefined {
    const peer = this.#peers[node]
    return state !== 'needs-sync' && peer?.available === true ? peer : undefined
  }

  /** How many of the replica's followers are better choices for a quorum than this peer. */
  #rankOf(peer: LogSender, replica: Replica, nowMs: number): number {
    let rank = 0
    for (const member of replica.members) {
      const other = this.#availablePeer(member)
      if (other !== undefined && isPreferred(other, peer, nowMs)) rank++
    }
    return rank
  }

  /** Flushes only the peers whose time is up. The others will probably be sent their records with the next write. */
  readonly #flushLazy = (): void => {
    const { clock, scheduler } = this.#parts
    const nowMs = clock.monotonicMs()
    this.#lazyTimer = undefined
    this.#mediumBytes = 0
    let delayMs = Number.POSITIVE_INFINITY
    for (const peer of this.#peers) {
      if (peer === undefined) continue
      // Timers count whole milliseconds, and rounding up would exceed LAZY_MS.
      const leftMs = Math.floor(peer.unflushedSinceMs + LAZY_MS - nowMs)
      if (leftMs > 0) delayMs = Math.min(delayMs, leftMs)
      else peer.flush()
    }
    if (Number.isFinite(delayMs)) this.#lazyTimer ??= scheduler.after(delayMs, this.#flushLazy)
  }

  #flushEagerSoon(): void {
    if (this.#isFlushScheduled || this.#closed) return
    this.#isFlushScheduled = true
    // `endOfTurn` would run after each socket's callback. `afterInput` lets the requests of all clients share a frame.
    afterInput(this.#parts.scheduler, this.#flushEager)
  }

  readonly #flushEager = (): void => {
    this.#isFlushScheduled = false
    this.#mediumBytes = 0
    if (this.#closed) return
    for (const peer of this.#peersToProbe) peer.probe()
    for (const peer of this.#peersToFlush) peer.flushUnlessBusy()
    // A new set is faster than `Set.clear`, which also allocates in V8's old generation.
    this.#peersToFlush = new Set()
    if (this.#peersToProbe.size > 0) this.#peersToProbe = new Set()
  }
}

/**
 * All partitions prefer the same peers, so that the writes of one event-loop turn share a frame. A peer that is slow to answer
 * comes last. Among the others, the one that has had no frame for longest comes first, since it is due for one anyway.
 */
function isPreferred(a: LogSender, b: LogSender, nowMs: number): boolean {
  const isSlow = nowMs - a.unansweredSinceMs > LAZY_MS
  const isOtherSlow = nowMs - b.unansweredSinceMs > LAZY_MS
  if (isSlow !== isOtherSlow) return isOtherSlow
  return a.lastSentMs === b.lastSentMs ? a.node < b.node : a.lastSentMs < b.lastSentMs
}
