/**
 * Only the primary of a partition may evict its entries, so a node that fills up needs the help of other nodes. This
 * file measures the *room*, the memory that this node has for entries, and divides it among the primaries of its
 * replicas, this node included (docs/internals/replication/memory.md). Each primary is sent a memory quota, and
 * evicts entries to stay within it (memory-quotas.ts).
 *
 * - The room is the high watermark of memory minus all other memory in use. Garbage counts as free (R105).
 * - Regions with a budget get the room first. The others share what is left (R104).
 * - If a large value is refused for lack of memory, the room shrinks for a while, so that the retry finds memory.
 * - A quota is an amount, not a request to evict. So a late or repeated quota never causes a second eviction.
 *
 * The room is divided at each heartbeat of a busy node, and whenever the size of the entries has changed by STEP_SHARE.
 * A division visits each replica once. A node that is less than half full sets no quotas.
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import {
  encodeMemoryQuota,
  type MemoryQuota,
  UNLIMITED,
  UNLIMITED_BYTES,
} from '../../wire/peers/memory-quota-frame.ts'
import type { LogReceiver } from '../followers/log-receiver.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { NodeState } from '../state/node-state.ts'
import { fairShares } from './fair-shares.ts'
import type { MemoryQuotas } from './memory-quotas.ts'

export interface EntryRoomParts extends NodeState {
  /** The incoming log stream of each primary, on which its quota is sent. */
  readonly receivers: ReadonlyMap<NodeIndex, LogReceiver>
  /** The quotas that this node obeys as a primary. */
  readonly memoryQuotas: MemoryQuotas
  readonly log: ReplicationLog
}

/** The memory that one primary's partitions use on this node, in regions without and with a budget (a size limit). */
interface PrimaryUsage {
  partitions: number
  unbudgetedBytes: number
  budgetedBytes: number
}

/** The room is divided again when the entries have changed by this share of the memory limit. */
const STEP_SHARE = 1 / 256
/** A quota is sent again when it has changed by this fraction. */
const RESEND_SHARE = 1 / 512
/** The smallest room, as a share of the limit. Without it, a memory leak in one node could empty the whole cluster. */
export const ROOM_SHARE_MIN: number = 1 / 8
/** If that room does not fit and a write is refused, the room shrinks, down to this share. */
const WRITABLE_ROOM_SHARE_MIN = 1 / 32
/** The room can shrink without a further refusal until ROOM_SHARE_MIN has fitted for this long. */
const SHRINKING_MS = 60_000
/** A room fits if it leaves this share of the limit for garbage, and for writes that arrive before eviction. */
const WRITE_RESERVE_SHARE = 1 / 32
/** The backlog begins to lend its memory at this share of the room, so before the first entry is evicted. */
const LENDING_FROM_SHARE = 0.95
/** How long memory is kept free for a large value that was refused. Its sender tries again much sooner. */
const RESERVATION_MS = 5000
/** Extra bytes that are freed for a refused value, because memory is reclaimed only in whole segments. */
const RESERVATION_SLACK_BYTES = 1024 * 1024

export class EntryRoom {
  readonly #parts: EntryRoomParts
  readonly #stepBytes: number
  /** The following flags are false only in tests that break their rules. */
  readonly #sendsQuotas: boolean
  readonly #weighsByPartitions: boolean
  readonly #putsBudgetsFirst: boolean
  readonly #ignoresGarbage: boolean
  /** The last quota sent on each stream. A new stream begins without a quota. */
  readonly #sentQuotas = new WeakMap<LogReceiver, MemoryQuota>()
  /** `engine.entriesBytes` at the last division. */
  #dividedAtBytes = 0
  /** `memory.overheadBytes` at the last division. */
  #dividedAtOverheadBytes = 0
  /** Monotonic time until which `engine.awaitedValueBytes` is kept free. */
  #reservedUntilMs = 0
  /** Monotonic time until which the room may fall below ROOM_SHARE_MIN. */
  #shrinksUntilMs = 0
  /** `memory.refusalCount` at the last measurement. */
  #seenRefusals = 0

  constructor(parts: EntryRoomParts) {
    this.#parts = parts
    this.#stepBytes = parts.memory.limitBytes * STEP_SHARE
    this.#sendsQuotas = isRuleEnabled(parts.brokenRules, 'pressure-reaches-primaries')
    this.#weighsByPartitions = isRuleEnabled(parts.brokenRules, 'room-by-partition')
    this.#putsBudgetsFirst = isRuleEnabled(parts.brokenRules, 'budgets-first')
    this.#ignoresGarbage = isRuleEnabled(parts.brokenRules, 'garbage-evicts-nothing')
  }

  /**
   * Returns the bytes of entries that the node holds, counted as region budgets count them, and the room for entries.
   * @param backlogBytes assumes that the buffer of recent log records grows to at least this size
   */
  measure(backlogBytes = 0): { readonly heldBytes: number; readonly roomBytes: number } {
    const { engine, memory, replicas } = this.#parts
    let heldBytes = 0
    for (const { partition } of replicas) heldBytes += engine.partitionBytes(partition)
    // The engine also holds partitions that have moved away, until they are dropped.
    const garbageBytes = this.#ignoresGarbage ? engine.reusableBytes + engine.entriesBytes - heldBytes : 0
    const growthBytes = Math.max(0, backlogBytes - memory.held('backlog'))
    const otherBytes = memory.busyBytes + growthBytes - garbageBytes - heldBytes
    const roomBytes = Math.max(memory.highBytes - otherBytes, this.#leastRoomBytes(heldBytes + garbageBytes))
    return { heldBytes, roomBytes: Math.floor(roomBytes) }
  }

  /** @param entriesBytes the memory of the entries and of their garbage */
  #leastRoomBytes(entriesBytes: number): number {
    const { limitBytes, fullBytes, totalBytes, incomingBytes, refusalCount } = this.#parts.memory
    const nowMs = this.#parts.clock.monotonicMs()
    // A spike of memory that refuses nothing must not evict entries throughout the cluster.
    const mayShrink = refusalCount > this.#seenRefusals || nowMs < this.#shrinksUntilMs
    this.#seenRefusals = refusalCount
    const otherBytes = totalBytes - entriesBytes - incomingBytes
    const fittingBytes = fullBytes - otherBytes - limitBytes * WRITE_RESERVE_SHARE
    if (!mayShrink || fittingBytes >= limitBytes * ROOM_SHARE_MIN) return limitBytes * ROOM_SHARE_MIN
    this.#shrinksUntilMs = nowMs + SHRINKING_MS
    return Math.max(limitBytes * WRITABLE_ROOM_SHARE_MIN, fittingBytes)
  }

  /** Returns whether the entries have taken the room, and a quarter of the memory above the watermark as well. */
  isFarExceeded(): boolean {
    const { level, fullBytes, highBytes } = this.#parts.memory
    if (level === 'normal') return false
    const { heldBytes, roomBytes } = this.measure()
    return heldBytes - roomBytes > (fullBytes - highBytes) / 4
  }

  /** Divides the room again if the entries or the other memory have changed enough. Call it after storing entries. */
  divideIfChanged(): void {
    const { engine, memory } = this.#parts
    const overheadGrowthBytes = Math.max(0, memory.overheadBytes - this.#dividedAtOverheadBytes)
    if (Math.abs(engine.entriesBytes - this.#dividedAtBytes) + overheadGrowthBytes >= this.#stepBytes)
      this.divide()
  }

  /**
   * Makes room for the retry of a large value that was refused for lack of memory, by lowering the quotas of regions
   * without a budget (R104). Does nothing if the value is too large to be stored anyway.
   * @param regionId undefined on a follower, which receives the value before it learns the region
   */
  reserveForValue(bytes: number, regionId?: number): void {
    const { engine, clock, regions, replicas } = this.#parts
    const budgetBytes = regionId === undefined ? 0 : regions.budgetBytes(regionId)
    const entryBytesMax = regionId === undefined ? undefined : regions.get(regionId)?.maxEntryBytes
    if (bytes < this.#reservedBytes() || bytes > Math.min(budgetBytes || bytes, entryBytesMax || bytes))
      return
    let budgetedBytes = 0
    for (const { partition } of replicas) budgetedBytes += engine.budgetedBytes(partition)
    const protectedBytes = budgetedBytes > 0 ? budgetedBytes + RESERVATION_SLACK_BYTES : 0
    if (bytes + protectedBytes > this.measure().roomBytes) return
    engine.awaitedValueBytes = bytes
    this.#reservedUntilMs = clock.monotonicMs() + RESERVATION_MS
    this.divide()
  }

  divide(): void {
    const { engine, topology, receivers, memoryQuotas, memory, log } = this.#parts
    this.#dividedAtOverheadBytes = memory.overheadBytes
    this.#dividedAtBytes = engine.entriesBytes
    memoryQuotas.requestRecount()
    const { heldBytes, roomBytes: totalRoomBytes } = this.measure()
    const reservedBytes = this.#reservedBytes()
    const roomBytes =
      reservedBytes === 0
        ? totalRoomBytes
        : Math.max(0, totalRoomBytes - reservedBytes - RESERVATION_SLACK_BYTES)
    const lentBytes = Math.max(0, log.backlog.bytesMax - memory.held('backlog'))
    log.lending.isMemoryShort = heldBytes + lentBytes > roomBytes * LENDING_FROM_SHARE
    const quotas = heldBytes > roomBytes / 2 ? this.#computeQuotas(roomBytes) : undefined
    if (this.#sendsQuotas)
      for (const [node, receiver] of receivers) this.#sendQuota(receiver, quotas?.get(node) ?? UNLIMITED)
    memoryQuotas.set(topology.self, quotas?.get(topology.self) ?? UNLIMITED)
  }

  #reservedBytes(): number {
    const { engine, clock } = this.#parts
    const bytes = engine.awaitedValueBytes
    return bytes > 0 && clock.monotonicMs() < this.#reservedUntilMs ? bytes : 0
  }

  #computeQuotas(roomBytes: number): Map<NodeIndex, MemoryQuota> {
    const byPrimary = this.#usageByPrimary()
    const usages = [...byPrimary.values()]
    const budgetedBytes = usages.reduce((sum, item) => sum + item.budgetedBytes, 0)
    const allBytes = usages.reduce((sum, item) => sum + item.unbudgetedBytes, budgetedBytes)
    const budgetedRoom = this.#putsBudgetsFirst ? roomBytes : (roomBytes * budgetedBytes) / allBytes
    const divide = (field: 'unbudgetedBytes' | 'budgetedBytes', bytes: number): number[] =>
      fairShares(
        usages.map((item) => ({
          partitions: this.#weighsByPartitions ? item.partitions : 1,
          bytes: item[field],
        })),
        bytes,
      )
    const unbudgeted = divide('unbudgetedBytes', roomBytes - Math.min(budgetedBytes, budgetedRoom))
    const budgeted = budgetedBytes > budgetedRoom / 2 ? divide('budgetedBytes', budgetedRoom) : []
    return new Map(
      [...byPrimary].map(([node, { partitions }], i) => [
        node,
        { partitions, unbudgetedBytes: unbudgeted[i] ?? 0, budgetedBytes: budgeted[i] ?? UNLIMITED_BYTES },
      ]),
    )
  }

  #usageByPrimary(): Map<NodeIndex, PrimaryUsage> {
    const { engine, replicas } = this.#parts
    const byPrimary = new Map<NodeIndex, PrimaryUsage>()
    for (const { primary, partition } of replicas) {
      let usage = byPrimary.get(primary)
      if (usage === undefined) {
        usage = { partitions: 0, unbudgetedBytes: 0, budgetedBytes: 0 }
        byPrimary.set(primary, usage)
      }
      const budgetedBytes = engine.budgetedBytes(partition)
      usage.partitions++
      usage.budgetedBytes += budgetedBytes
      usage.unbudgetedBytes += engine.partitionBytes(partition) - budgetedBytes
    }
    return byPrimary
  }

  #sendQuota(receiver: LogReceiver, memoryQuota: MemoryQuota): void {
    const sentQuota = this.#sentQuotas.get(receiver) ?? UNLIMITED
    const isSame =
      sentQuota.partitions === memoryQuota.partitions &&
      isNear(sentQuota.unbudgetedBytes, memoryQuota.unbudgetedBytes) &&
      isNear(sentQuota.budgetedBytes, memoryQuota.budgetedBytes)
    if (isSame) return
    this.#sentQuotas.set(receiver, memoryQuota)
    receiver.send(encodeMemoryQuota(memoryQuota))
  }
}

function isNear(sentBytes: number, bytes: number): boolean {
  return Math.abs(sentBytes - bytes) <= bytes * RESEND_SHARE
}
