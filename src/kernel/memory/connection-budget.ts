/**
 * The one account for the bytes that wait in the connections of a node's clients, in both directions
 * (docs/internals/decisions/0049-one-budget-for-connections.md). The streams between nodes are not part of it.
 *
 * Invariants:
 * - A connection may always hold ALLOWANCE_BYTES, so small calls never wait for the budget.
 * - While the budget is *congested*, no queue grows. A connection holds only the frame that it reads or writes.
 * - While memory is short, a connection takes more only if the connections that hold more than it, and the writes that
 *   wait for their replicas, hold less than FLOOR_BYTES together. No set of connections can therefore wait for each other.
 * - Small writes of many connections can keep that floor occupied, so the waiting connections take turns in being
 *   exempt from the bytes of the writes. The largest connection can therefore always finish. An exemption holds only
 *   while the connection's own writes fit into its allowance.
 * - Waiting connections continue in the order of their size, and then of their arrival. Only while stalled connections
 *   hold the budget can others overtake (overtakers.ts).
 * - The streams of Subscribe and Watch are *feeds*, which get replies without asking, and so may all be paused. While they
 *   hold half of the floor, the other connections have half a floor of their own, for which they do not queue. A feed
 *   that waits for room sends its reply in pieces meanwhile (reply-leases.ts), and so never needs to overtake.
 * - A connection is cancelled only while memory is short and the connections hold FLOOR_BYTES, and only if it has waited
 *   STALL_MS for its own peer. Queued messages have limits of their own, and do not count for that. A stream whose TCP
 *   connection is full may be on a slow link, so it has SLOW_LINK_STALL_MS unless it keeps a call waiting.
 * - Streams that share a TCP connection each count as a connection (sibling-streams.ts). A TCP connection whose
 *   streams hold much is *crowded*, and can keep the floor occupied for long. Other connections therefore go first, and
 *   have a second floor of their own. A paused stream cannot be told from a slow one while its connection is full.
 */

import { CacheError } from '../errors.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../scheduler.ts'
import type { MemoryAccount } from './memory-account.ts'
import { Overtakers } from './overtakers.ts'
import { ReplyLeases } from './reply-leases.ts'
import { BytesByAddress, type Http2Connection, type Sibling, takeExcusedMs } from './sibling-streams.ts'

/** A part of a connection that holds bytes, such as a stream or a queue of requests. */
export interface Holder {
  readonly heldBytes: number
  /** Whether the bytes stay until the peer sends or reads more. */
  readonly awaitsPeer?: boolean
  /** The memory of its writes that wait for their replicas. */
  readonly writeBytes?: number
  /** Called when the connection may ask again, after `mayGrow` has returned false. */
  proceed(): void
  /** Drops the bytes, and ends the connection. */
  cancel?(error: CacheError): void
}

export interface ConnectionBudgetPorts {
  readonly memory: Pick<MemoryAccount, 'isReserveLow' | 'limitBytes'>
  readonly scheduler: Scheduler
  /** The option `limits.credit`, which a single stream must be able to use. */
  readonly creditBytes: number
  onCancelled(address: string, error: CacheError): void
}

const MIB = 1024 * 1024
export const ALLOWANCE_BYTES: number = 16 * 1024
const QUEUES_BYTES = 4 * MIB
/** The connections may hold this much however short memory is, and the waiting messages too. */
export const FLOOR_BYTES: number = 8 * MIB
/** Unless they are rationed, messages may take this share of its limit, or MESSAGES_BYTES_MIN if that is more. */
const MESSAGES_SHARE = 1 / 16
const MESSAGES_BYTES_MIN = 16 * MIB
/** Messages are rationed only if more receivers than this lag. The queues of fewer ones cost a node few entries. */
const FEW_RECEIVERS = 32
/**
 * The connection of a Node.js client buffers this much until the budget is congested. From then on, its messages get that
 * room instead, up to a share of the limit for all clients. The node may fill before those messages leave.
 */
const CLIENT_BYTES = 576 * 1024
const CLIENTS_SHARE = 1 / 8
const WINDOWS_SHARE = 1 / 32
/** A peer that moves 0.5 MB/s shows progress within this time, because it has at most 1 MiB to take in one piece. */
export const STALL_MS = 2000
/** The kernel's buffers hide the progress of a slow link for seconds at a time. */
const SLOW_LINK_STALL_MS = 45_000
const CHECK_MS = 100
const WAKES_PER_TURN = 64

/** One connection's part of the budget. */
export class ConnectionShare implements Sibling {
  readonly budget: ConnectionBudget
  readonly address: string
  readonly holders: Holder[] = []
  /** What the connection held at the last `update`. */
  bytes = 0
  /** For how long it has waited for its peer. Checks add to this time, so that a stall of this node does not count. */
  stalledMs = 0
  /** The part of that wait in which its TCP connection could have taken more bytes. */
  pausedMs = 0
  connection: Http2Connection | undefined
  /** Must be set before the connection holds anything. */
  isFeed = false
  sentBytesAtCheck = 0
  #isWatcher = false

  constructor(budget: ConnectionBudget, address: string) {
    this.budget = budget
    this.address = address
  }

  add(holder: Holder): void {
    if (this.holders.push(holder) === 1) this.budget.connectionCount++
  }

  remove(holder: Holder): void {
    const at = this.holders.indexOf(holder)
    if (at < 0) return
    this.holders.splice(at, 1)
    if (this.holders.length === 0) {
      this.budget.connectionCount--
      if (this.#isWatcher) this.budget.watcherCount--
      this.#isWatcher = false
    }
    this.update()
  }

  /** Counts the connection as a watcher until it ends. */
  noteWatch(): void {
    if (this.#isWatcher || this.holders.length === 0) return
    this.#isWatcher = true
    this.budget.watcherCount++
  }

  /** Counts the bytes again. Fewer bytes than before count as progress. */
  update(): void {
    let bytes = 0
    for (const { heldBytes } of this.holders) bytes += heldBytes
    if (bytes < this.bytes) this.noteProgress()
    this.budget.record(this, bytes)
  }

  /** Adds the time since the last check to its wait, or ends the wait if the peer owes it nothing. */
  countWait(isAwaitingPeer: boolean): void {
    if (!isAwaitingPeer) {
      this.noteProgress()
      return
    }
    this.stalledMs = Math.max(0, this.stalledMs + CHECK_MS - takeExcusedMs(this))
    this.pausedMs = Math.min(this.stalledMs, this.pausedMs + (this.connection?.isFull() ? 0 : CHECK_MS))
  }

  /** Returns whether the connection may take bytes beyond its allowance. If not, its holders get `proceed` later. */
  mayGrow(): boolean {
    this.update()
    return this.budget.admits(this)
  }

  /** Ends the wait for the peer. */
  noteProgress(): void {
    this.stalledMs = 0
    this.pausedMs = 0
  }
}

export class ConnectionBudget {
  /** The bytes of the connections that hold more than their allowance. */
  heldBytes = 0
  /** The bytes of published messages and of changes that wait for their receivers. */
  messageBytes = 0
  /** The parts of `messageBytes` that the streams of Subscribe and of Watch hold. */
  readonly streamBytes = { subscribe: 0, watch: 0 }
  /** The size of the replies that wait for plain gRPC streams. Here, a message counts for each of its streams. */
  replyBytes = 0
  connectionCount = 0
  /** The number of connections that have watched entries. */
  watcherCount = 0
  isCongested = false
  /** The number of checks for progress so far. They run every CHECK_MS while much waits. */
  checkCount = 0
  readonly leases: ReplyLeases
  /** The memory of the writes that wait for their replicas. They leave without the help of any client. */
  #writeBytes = 0
  /** The part of `heldBytes` that feeds hold. */
  #feedBytes = 0
  /** The numbers of receivers for which more than the allowance waits at this moment. */
  readonly #lagging = { clients: 0, streams: 0 }
  readonly #ports: ConnectionBudgetPorts
  readonly #queuesBytes: number
  readonly #large = new Set<ConnectionShare>()
  readonly #waiting = new Set<ConnectionShare>()
  /** The connection that has been told to proceed, and so does not queue behind the others. */
  #proceeding: ConnectionShare | undefined
  readonly #overtakers = new Overtakers<ConnectionShare>(FLOOR_BYTES, () => this.heldBytes + this.#writeBytes)
  /** The connection for which the waiting writes do not count. */
  #exempt: ConnectionShare | undefined
  readonly #byAddress = new BytesByAddress()
  /** What the crowded connections hold within the first floor, or have taken while memory was not short. */
  #grantedCrowdedBytes = 0
  #isWakeScheduled = false
  readonly #check: SleepingTimer

  constructor(ports: ConnectionBudgetPorts) {
    this.#ports = ports
    this.leases = new ReplyLeases(ports.scheduler, ports.memory.limitBytes)
    this.#queuesBytes = Math.max(QUEUES_BYTES, ports.creditBytes)
    this.#check = onDemand(ports.scheduler, CHECK_MS, () => this.#checkProgress())
  }

  /** The part of `messageBytes` that waits for Node.js clients. */
  get publishedBytes(): number {
    return this.messageBytes - this.streamBytes.subscribe - this.streamBytes.watch
  }

  /**
   * The limit of each part of `streamBytes`. The parts and `publishedBytes` count separately, because a few paused
   * receivers of one kind would otherwise make all others lose their bursts.
   */
  get messageBytesMax(): number {
    return this.isRationed ? FLOOR_BYTES : this.replyBytesMax
  }

  get publishedBytesMax(): number {
    if (this.isRationed) return FLOOR_BYTES
    const extraBytes = Math.max(0, this.#lagging.clients * CLIENT_BYTES - this.#queuesBytes)
    return this.replyBytesMax + Math.min(extraBytes, this.#ports.memory.limitBytes * CLIENTS_SHARE)
  }

  /** A shared message takes little memory while it waits, but each of its replies leaves garbage when it is sent. */
  get replyBytesMax(): number {
    return Math.max(MESSAGES_BYTES_MIN, this.#ports.memory.limitBytes * MESSAGES_SHARE)
  }

  /** How large an answer to a watch may be, if the node may produce `answerCount` at once, or one for each watcher. */
  portionBytes(answerCount: number): number {
    if (!this.#isMemoryShort) return Number.POSITIVE_INFINITY
    return Math.max(ALLOWANCE_BYTES / 2, FLOOR_BYTES / 4 / Math.max(answerCount, this.watcherCount))
  }

  /** Divides the budget for messages, or the node's free memory if that is more, among `count` receivers. */
  messageBytesForEachOf(count: number): number {
    const { memory } = this.#ports
    let spareBytes = memory.limitBytes
    while (spareBytes > FLOOR_BYTES && memory.isReserveLow(spareBytes)) spareBytes /= 2
    return Math.floor(Math.max(spareBytes, this.#isMemoryShort ? FLOOR_BYTES : this.replyBytesMax) / count)
  }

  /** How many bytes the peers may send unasked to those connections that cannot stop reading. */
  get windowBytesMax(): number {
    return Math.max(FLOOR_BYTES, this.#ports.memory.limitBytes * WINDOWS_SHARE)
  }

  /** Whether the queues of messages get less room, because many receivers lag while memory is short. */
  get isRationed(): boolean {
    return this.#lagging.clients + this.#lagging.streams > FEW_RECEIVERS && this.#isMemoryShort
  }

  /** Records that the queue of a Node.js client or a plain gRPC stream now holds `bytes` instead of `formerBytes`. */
  noteQueue(kind: 'clients' | 'streams', formerBytes: number, bytes: number): void {
    this.#lagging[kind] += Number(bytes > ALLOWANCE_BYTES) - Number(formerBytes > ALLOWANCE_BYTES)
  }

  addWriteBytes(bytes: number): void {
    this.#writeBytes += bytes
    if (bytes < 0 && this.#waiting.size > 0) this.#wakeSoon()
  }

  open(address: string): ConnectionShare {
    return new ConnectionShare(this, address)
  }

  close(): void {
    this.#check.cancel()
  }

  /** Takes a connection out of the queue, because it no longer needs room. */
  stopWaiting(share: ConnectionShare): void {
    this.#waiting.delete(share)
  }

  /** Only `ConnectionShare` calls this method and the next. */
  record(share: ConnectionShare, bytes: number): void {
    const change = bytes === share.bytes ? 0 : countedBytes(bytes) - countedBytes(share.bytes)
    share.bytes = bytes
    if (change < 0 && this.isCongested) this.#overtakers.noteProgress(share)
    if (share.holders.length === 0) this.#forget(share)
    if (change === 0) return
    this.heldBytes += change
    if (share.isFeed) this.#feedBytes += change
    this.#byAddress.change(share.address, countedBytes(bytes) - change, countedBytes(bytes))
    this.#grantCrowdedBytes()
    this.isCongested = this.heldBytes > this.#queuesBytes
    if (bytes > ALLOWANCE_BYTES) this.#large.add(share)
    else this.#large.delete(share)
    if (change < 0) this.#wakeSoon()
    else if (this.heldBytes + this.messageBytes > this.#queuesBytes) this.#check.wake()
  }

  admits(share: ConnectionShare): boolean {
    if (this.#overtakers.admits(share)) return true
    if (!share.isFeed && this.#hasRoomBesideFeeds) return true
    const isNext =
      this.#waiting.size === 0 ||
      share === this.#proceeding ||
      share === this.#exempt ||
      this.#large.has(share) ||
      this.#skipsCrowded(share)
    if (isNext && this.#hasRoomFor(share)) return true
    this.#waiting.add(share)
    this.#check.wake()
    if (!isNext) this.#wakeSoon()
    return false
  }

  /** A crowd can fill its connections within one turn of the event loop, and so before the next sample of the memory. */
  get #isMemoryShort(): boolean {
    return this.#ports.memory.isReserveLow(this.heldBytes + this.#writeBytes)
  }

  get #hasRoomBesideFeeds(): boolean {
    const otherBytes = this.heldBytes + this.#writeBytes - this.#feedBytes
    return this.#feedBytes >= FLOOR_BYTES / 2 && otherBytes < FLOOR_BYTES / 2
  }

  #hasRoomFor(share: ConnectionShare): boolean {
    if (this.heldBytes + this.#writeBytes < FLOOR_BYTES || !this.#isMemoryShort) return true
    if (this.#secondFloorBytes < FLOOR_BYTES && !this.#isCrowded(share)) return true
    const isExempt = share === this.#exempt && mayBeExempt(share)
    return this.#bytesAheadOf(share) + (isExempt ? 0 : this.#writeBytes) < FLOOR_BYTES
  }

  /** The bytes that count against the floor of the connections that are not crowded. */
  get #secondFloorBytes(): number {
    return this.heldBytes + this.#writeBytes - this.#grantedCrowdedBytes
  }

  #grantCrowdedBytes(): void {
    const { crowdedBytes } = this.#byAddress
    const isLimited = crowdedBytes > FLOOR_BYTES && this.#isMemoryShort
    const bytesMax = isLimited ? Math.max(FLOOR_BYTES, this.#grantedCrowdedBytes) : crowdedBytes
    this.#grantedCrowdedBytes = Math.min(crowdedBytes, bytesMax)
  }

  /** Returns whether the connection need not queue, because only crowded connections lack room. */
  #skipsCrowded(share: ConnectionShare): boolean {
    if (this.#byAddress.crowdedBytes === 0) return false
    return this.#secondFloorBytes < FLOOR_BYTES / 2 && !this.#isCrowded(share)
  }

  #isCrowded({ address, bytes }: ConnectionShare): boolean {
    return this.#byAddress.isCrowded(address, countedBytes(bytes))
  }

  #bytesAheadOf(share: ConnectionShare): number {
    let aheadBytes = 0
    for (const { bytes } of this.#large) if (bytes > share.bytes) aheadBytes += bytes
    return aheadBytes
  }

  #forget(share: ConnectionShare): void {
    this.#waiting.delete(share)
    this.#overtakers.forget(share)
    if (share === this.#exempt) this.#exempt = undefined
  }

  #exemptLongestWaiting(): void {
    for (const share of this.#waiting) {
      if (!mayBeExempt(share) || this.#bytesAheadOf(share) >= FLOOR_BYTES) continue
      this.#exempt = share
      this.#proceed(share)
      return
    }
  }

  #wakeSoon(): void {
    if (this.#isWakeScheduled || this.#waiting.size === 0) return
    this.#isWakeScheduled = true
    this.#ports.scheduler.nextTurn(() => {
      this.#isWakeScheduled = false
      this.#wake()
    })
  }

  #wake(): void {
    for (const share of this.#hasRoomBesideFeeds ? [...this.#waiting] : [])
      if (!share.isFeed && this.#hasRoomBesideFeeds) this.#proceed(share)
    for (let left = Math.min(WAKES_PER_TURN, this.#waiting.size); left > 0; left--) {
      let next: ConnectionShare | undefined
      for (const share of this.#waiting) if (next === undefined || this.#goesBefore(share, next)) next = share
      if (next === undefined || !this.#hasRoomFor(next)) return
      this.#proceed(next)
    }
    this.#wakeSoon()
  }

  #goesBefore(one: ConnectionShare, other: ConnectionShare): boolean {
    const moreBytes = countedBytes(one.bytes) - countedBytes(other.bytes)
    if (moreBytes !== 0 || this.#byAddress.crowdedBytes === 0) return moreBytes > 0
    return this.#isCrowded(other) && !this.#isCrowded(one)
  }

  #proceed(share: ConnectionShare): void {
    this.#waiting.delete(share)
    this.#proceeding = share
    for (const holder of [...share.holders]) holder.proceed()
    this.#proceeding = undefined
  }

  /** Returns whether a connection lacks room that it could use at once. A feed sends its reply without room. */
  #isAnyHeldUp(): boolean {
    if (this.#secondFloorBytes < FLOOR_BYTES) return false
    return [...this.#waiting].some(
      (share) => !share.isFeed && !this.#isCrowded(share) && !share.connection?.isFull(),
    )
  }

  /** @returns whether further checks are needed */
  #checkProgress(): boolean {
    this.checkCount++
    let stalledBytes = 0
    const isAnyHeldUp = this.#isAnyHeldUp()
    for (const share of this.#large) {
      share.update()
      share.countWait(!this.#waiting.has(share) && share.holders.some((holder) => holder.awaitsPeer))
      const limitMs = isAnyHeldUp || share.pausedMs > STALL_MS ? STALL_MS : SLOW_LINK_STALL_MS
      const isOverdue = share.stalledMs > limitMs
      if (isOverdue && this.heldBytes >= FLOOR_BYTES && this.#isMemoryShort) this.#cancel(share, limitMs)
      if (share.stalledMs > CHECK_MS) stalledBytes += share.bytes
    }
    if (!this.#isMemoryShort) this.#overtakers.noteSpareMemory()
    else if (stalledBytes >= FLOOR_BYTES / 2) {
      const candidates = [...this.#waiting].filter((share) => !share.isFeed && !this.#isCrowded(share))
      this.#overtakers.choose(candidates, (share) => this.#proceed(share))
    } else this.#overtakers.noteNoStall()
    if (this.#writeBytes > 0) this.#exemptLongestWaiting()
    this.#wakeSoon()
    const needsChecks = this.#waiting.size > 0 || this.heldBytes + this.messageBytes > this.#queuesBytes
    if (!needsChecks) this.#overtakers.clear()
    return needsChecks
  }

  #cancel(share: ConnectionShare, afterMs: number): void {
    const error = new CacheError(
      'OVERLOADED',
      `the node is short of memory, and this connection has held ${share.bytes} bytes of it for ${afterMs} ms without sending or reading: look for a paused client or a slow link`,
    )
    this.#ports.onCancelled(share.address, error)
    for (const holder of [...share.holders]) holder.cancel?.(error)
    share.update()
  }
}

function mayBeExempt({ holders }: ConnectionShare): boolean {
  return holders.every(({ writeBytes = 0 }) => writeBytes <= ALLOWANCE_BYTES)
}

function countedBytes(bytes: number): number {
  return bytes > ALLOWANCE_BYTES ? bytes : 0
}
