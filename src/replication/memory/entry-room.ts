/**
 * The memory that this node has for entries, and its division among the primaries that fill it, this node included
 * (docs/internals/replication.md, "Memory"). Each primary is told its allowance and evicts to stay within it (memory-quotas.ts).
 *
 * - The room is the watermark less all else that the node needs. Garbage does not reduce it (R105).
 * - Regions with a budget get the room first. The others share what is left (R104).
 * - A large value needs its memory before it is written. If it was refused for that, the room shrinks until it comes again.
 * - An allowance is an amount, not a request to remove something. One that is late or repeated evicts nothing twice.
 *
 * The room is divided with each heartbeat of a node that is not idle, and whenever the entries have changed by a step.
 * That visits each replica once. A node that is less than half full sends nothing.
 */

import { keeps } from '../../kernel/rule-switch.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import {
  encodeMemoryQuota,
  type MemoryQuota,
  UNLIMITED,
  UNLIMITED_BYTES,
} from '../../wire/memory-quota-frame.ts'
import type { LogReceiver } from '../followers/log-receiver.ts'
import type { NodeState } from '../state/node-state.ts'
import { fairShares } from './fair-shares.ts'
import type { MemoryQuotas } from './memory-quotas.ts'

export interface EntryRoomParts extends NodeState {
  /** By primary. */
  readonly receivers: ReadonlyMap<NodeIndex, LogReceiver>
  /** Of this node as primary. */
  readonly memoryQuotas: MemoryQuotas
}

/** What the partitions of one primary hold on this node. */
interface Holding {
  partitions: number
  unbudgetedBytes: number
  budgetedBytes: number
}

/** The room is divided again when the entries have changed by this share of the memory limit. */
const STEP_SHARE = 1 / 256
/** An allowance is sent again when it has changed by this share of itself. */
const RESEND_SHARE = 1 / 512
/** Least room, as a share of the limit. A node whose other memory grows without bound must not empty the cluster. */
const ROOM_SHARE_MIN = 1 / 8
/** A refused value is awaited for so long. Its sender tries again much sooner. */
const AWAIT_MS = 5000
/** Freed besides an awaited value, because memory returns in whole segments. */
const AWAIT_SLACK_BYTES = 1024 * 1024

export class EntryRoom {
  readonly #parts: EntryRoomParts
  readonly #stepBytes: number
  /** Test switches. */
  readonly #tellsPrimaries: boolean
  readonly #isFair: boolean
  readonly #putsBudgetsFirst: boolean
  readonly #ignoresGarbage: boolean
  /** A new stream begins without an allowance. */
  readonly #sent = new WeakMap<LogReceiver, MemoryQuota>()
  /** `engine.entriesBytes` at the last division. */
  #dividedAtBytes = 0
  /** Monotonic time until which `engine.awaitedValueBytes` is kept free. */
  #awaitedUntilMs = 0

  constructor(parts: EntryRoomParts) {
    this.#parts = parts
    this.#stepBytes = parts.memory.limitBytes * STEP_SHARE
    this.#tellsPrimaries = keeps(parts.brokenRules, 'pressure-reaches-primaries')
    this.#isFair = keeps(parts.brokenRules, 'room-by-partition')
    this.#putsBudgetsFirst = keeps(parts.brokenRules, 'budgets-first')
    this.#ignoresGarbage = keeps(parts.brokenRules, 'garbage-evicts-nothing')
  }

  /**
   * Bytes of entries that the node holds, counted as for budgets, and how many it has room for.
   * @param backlogBytes the room is that with a backlog of at least this size
   */
  measure(backlogBytes = 0): { readonly heldBytes: number; readonly roomBytes: number } {
    const { engine, memory, replicas } = this.#parts
    let heldBytes = 0
    for (const { partition } of replicas) heldBytes += engine.partitionBytes(partition)
    // The engine also holds partitions that have moved away, until they are dropped.
    const garbageBytes = this.#ignoresGarbage ? engine.reusableBytes + engine.entriesBytes - heldBytes : 0
    const growthBytes = Math.max(0, backlogBytes - memory.held('backlog'))
    const otherBytes = memory.busyBytes + growthBytes - garbageBytes - heldBytes
    const roomBytes = Math.max(memory.highBytes - otherBytes, memory.limitBytes * ROOM_SHARE_MIN)
    return { heldBytes, roomBytes: Math.floor(roomBytes) }
  }

  /** To be called after entries were stored. */
  check(): void {
    if (Math.abs(this.#parts.engine.entriesBytes - this.#dividedAtBytes) >= this.#stepBytes) this.divide()
  }

  /**
   * A large value was refused for lack of memory. Has entries of regions without a budget evicted for its next attempt (R104),
   * unless it could not be kept anyway.
   * @param regionId a follower does not know it
   */
  awaitValue(bytes: number, regionId?: number): void {
    const { engine, clock, regions, replicas } = this.#parts
    const budgetBytes = regionId === undefined ? 0 : regions.budgetBytes(regionId)
    const entryBytesMax = regionId === undefined ? undefined : regions.get(regionId)?.maxEntryBytes
    if (bytes < this.#awaitedBytes() || bytes > Math.min(budgetBytes || bytes, entryBytesMax || bytes)) return
    let budgetedBytes = 0
    for (const { partition } of replicas) budgetedBytes += engine.budgetedBytes(partition)
    const keptBytes = budgetedBytes > 0 ? budgetedBytes + AWAIT_SLACK_BYTES : 0
    if (bytes + keptBytes > this.measure().roomBytes) return
    engine.awaitedValueBytes = bytes
    this.#awaitedUntilMs = clock.monotonicMs() + AWAIT_MS
    this.divide()
  }

  divide(): void {
    const { engine, topology, receivers, memoryQuotas } = this.#parts
    this.#dividedAtBytes = engine.entriesBytes
    memoryQuotas.outdate()
    const { heldBytes, roomBytes: wholeBytes } = this.measure()
    const awaitedBytes = this.#awaitedBytes()
    const roomBytes =
      awaitedBytes === 0 ? wholeBytes : Math.max(0, wholeBytes - awaitedBytes - AWAIT_SLACK_BYTES)
    const shares = heldBytes > roomBytes / 2 ? this.#shares(roomBytes) : undefined
    const own = shares?.get(topology.self) ?? UNLIMITED
    if (
      this.#tellsPrimaries &&
      topology.current !== undefined &&
      isSupported(topology.current, 'allowances')
    ) {
      for (const [node, receiver] of receivers) this.#tell(receiver, shares?.get(node) ?? UNLIMITED)
      memoryQuotas.set(topology.self, own)
    } else {
      memoryQuotas.set(topology.self, this.#unaided(own, heldBytes - roomBytes))
    }
  }

  #awaitedBytes(): number {
    const { engine, clock } = this.#parts
    const bytes = engine.awaitedValueBytes
    return bytes > 0 && clock.monotonicMs() < this.#awaitedUntilMs ? bytes : 0
  }

  #shares(roomBytes: number): Map<NodeIndex, MemoryQuota> {
    const byPrimary = this.#holdings()
    const holdings = [...byPrimary.values()]
    const budgetedBytes = holdings.reduce((sum, one) => sum + one.budgetedBytes, 0)
    const allBytes = holdings.reduce((sum, one) => sum + one.unbudgetedBytes, budgetedBytes)
    const budgetedRoom = this.#putsBudgetsFirst ? roomBytes : (roomBytes * budgetedBytes) / allBytes
    const divide = (field: 'unbudgetedBytes' | 'budgetedBytes', bytes: number): number[] =>
      fairShares(
        holdings.map((one) => ({ partitions: this.#isFair ? one.partitions : 1, bytes: one[field] })),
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

  #holdings(): Map<NodeIndex, Holding> {
    const { engine, replicas } = this.#parts
    const byPrimary = new Map<NodeIndex, Holding>()
    for (const { primary, partition } of replicas) {
      let holding = byPrimary.get(primary)
      if (holding === undefined) {
        holding = { partitions: 0, unbudgetedBytes: 0, budgetedBytes: 0 }
        byPrimary.set(primary, holding)
      }
      const budgetedBytes = engine.budgetedBytes(partition)
      holding.partitions++
      holding.budgetedBytes += budgetedBytes
      holding.unbudgetedBytes += engine.partitionBytes(partition) - budgetedBytes
    }
    return byPrimary
  }

  /**
   * Until all nodes know allowances, other primaries may go on filling this one. Before it is full, it gives up more
   * than its share of the regions without a budget.
   */
  #unaided(own: MemoryQuota, excessBytes: number): MemoryQuota {
    const { memory, topology } = this.#parts
    const overBytes = excessBytes - (memory.limitBytes - memory.highBytes) / 4
    if (overBytes <= 0) return own
    const leftBytes = (this.#holdings().get(topology.self)?.unbudgetedBytes ?? 0) - overBytes
    return { ...own, unbudgetedBytes: Math.max(0, Math.min(own.unbudgetedBytes, leftBytes)) }
  }

  #tell(receiver: LogReceiver, memoryQuota: MemoryQuota): void {
    const sent = this.#sent.get(receiver) ?? UNLIMITED
    const isSame =
      sent.partitions === memoryQuota.partitions &&
      isNear(sent.unbudgetedBytes, memoryQuota.unbudgetedBytes) &&
      isNear(sent.budgetedBytes, memoryQuota.budgetedBytes)
    if (isSame) return
    this.#sent.set(receiver, memoryQuota)
    receiver.send(encodeMemoryQuota(memoryQuota))
  }
}

function isNear(sentBytes: number, bytes: number): boolean {
  return Math.abs(sentBytes - bytes) <= bytes * RESEND_SHARE
}
