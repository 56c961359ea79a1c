/**
 * Limits the memory for transfers, which are values that pass through a node as whole buffers: the requests and replies
 * of unary calls, and restored values. Other traffic is streamed into and out of the engine, and needs no such limit.
 *
 * Invariants:
 * - All transfers together may use SHARED_BYTES plus the memory that the entries leave free. Further transfers wait.
 * - Only the oldest transfer of each kind may exceed that budget, after entries have been evicted to make room.
 * - Every wait ends after WAIT_MS_MAX, because a small node may not have memory for two values of the maximum size.
 * - A transfer holds its memory until its signal is aborted.
 * - A slow caller does not block the others. Connections that hold little memory have RESERVED_BYTES for themselves. If
 *   that is not enough, stalled calls are cancelled (slow-callers.ts), and the waits of their connections end.
 */

import type { Clock } from '../clock.ts'
import { CacheError } from '../errors.ts'
import type { Scheduler, Timer } from '../scheduler.ts'
import type { MemoryAccount } from './memory-account.ts'
import type { ProcessMemory } from './process-memory.ts'
import { type Holding, SlowCallers, type TransferCaller } from './slow-callers.ts'

/**
 * The kinds of transfers, which queue separately. A request may wait for its own reply, so one kind must never block
 * another.
 */
export type TransferKind = 'request' | 'reply' | 'restore'

export interface TransferBudgetPorts {
  readonly memory: MemoryAccount
  readonly process: Pick<ProcessMemory, 'sample' | 'collect'>
  readonly clock: Pick<Clock, 'monotonicMs'>
  readonly scheduler: Scheduler
  readonly valueBytesMax: number
}

interface Transfer {
  /** The connection of the caller. A restore has none. */
  readonly connection: object | undefined
  /** Whether garbage was collected before entries were evicted for this transfer. */
  hasCollected: boolean
  /** The number of its values that wait for memory. */
  waits: number
  takenBytes: number
  /** The bytes that the transfer has taken or waits for. */
  askedBytes: number
  /**
   * The part of `takenBytes` that lies outside the shared budget. Only the oldest transfer of each kind may exceed that
   * budget.
   */
  ownBytes: number
}

interface Waiter {
  readonly transfers: ReadonlyMap<AbortSignal, Transfer>
  readonly signal: AbortSignal
  readonly bytes: number
  end(error?: CacheError): void
}

/** Calls below this size bypass the budget, because the limit on the number of calls already bounds their memory. */
export const UNBUDGETED_BYTES_MAX = 2048

const MIB = 1024 * 1024
/** The number of copies of a value in transit: the received bytes, the decoded message, and the send buffer. */
const COPIES = 3
const SHARED_BYTES = 12 * MIB
/** Further memory for the connections that hold at most half as much. */
const RESERVED_BYTES = 6 * MIB
/** The limit on the total memory that waiting transfers already hold. */
const WAITING_BYTES_MAX = 8 * MIB
/**
 * Limits the total size of one call's values on a full node, as a fraction of the node's memory limit. A single value
 * of the maximum size is always allowed.
 */
const TRANSFER_SHARE_MAX = 1 / 32
const WAIT_MS_MAX = 30_000
/** How often waiting transfers check whether eviction has freed enough memory for them. */
const RETRY_MS = 20

export class TransferBudget {
  readonly #ports: TransferBudgetPorts
  /** The transfers of each kind, keyed by their abort signals, oldest first. */
  readonly #transfers: Record<TransferKind, Map<AbortSignal, Transfer>> = {
    request: new Map(),
    reply: new Map(),
    restore: new Map(),
  }
  readonly #waiters = new Set<Waiter>()
  readonly #callers = new SlowCallers()
  readonly #takenBytesByConnection = new WeakMap<object, number>()
  #takenBytes = 0
  #waitingBytes = 0
  /** The process's memory overhead (`rest` in `MemoryAccount`) without the memory of the current transfers. */
  #baseRestBytes = 0
  /**
   * The bytes of the transfers that have finished since this class last requested a garbage collection.
   * `#unsampledBytes` counts the same since this class last requested a memory measurement.
   */
  #uncollectedBytes = 0
  #unsampledBytes = 0
  #retry: Timer | undefined
  #isRetryImminent = false

  constructor(ports: TransferBudgetPorts) {
    this.#ports = ports
  }

  /** Names the caller of the transfers that `signal` will identify. */
  setCaller(signal: AbortSignal, caller: TransferCaller): void {
    this.#callers.add(signal, caller)
  }

  /** Adds a value to the transfer without waiting, because the value is in memory already and must not be refused. */
  add(kind: TransferKind, signal: AbortSignal, valueBytes: number): void {
    if (signal.aborted || valueBytes === 0) return
    const transfer = this.#transferOf(kind, signal)
    transfer.askedBytes += COPIES * valueBytes
    this.#grant(transfer, COPIES * valueBytes)
  }

  /**
   * Adds a value to the transfer that `signal` identifies, and resolves once there is memory for it.
   * @param heldBytes the memory that the caller holds while it waits
   * @throws CacheError OVERLOADED, ABORTED, or VALUE_TOO_LARGE if the values of one transfer are too large together
   */
  async take(kind: TransferKind, signal: AbortSignal, valueBytes: number, heldBytes = 0): Promise<void> {
    if (signal.aborted) throw cancelled()
    const transfers = this.#transfers[kind]
    const transfer = this.#transferOf(kind, signal)
    const bytes = COPIES * valueBytes
    try {
      if (this.#fits(transfer, bytes)) return this.add(kind, signal, valueBytes)
      this.requireShare(kind, signal, valueBytes)
      const countedBytes = isOldest(transfers, signal) ? 0 : heldBytes
      if (this.#waitingBytes + countedBytes > WAITING_BYTES_MAX) throw overloaded()
      transfer.askedBytes += bytes
      transfer.waits++
      this.#waitingBytes += countedBytes
      await this.#wait({ transfers, signal, bytes }).finally(() => {
        transfer.waits--
        this.#waitingBytes -= countedBytes
      })
    } finally {
      // A transfer that holds nothing must not keep the place of the oldest, since its caller may never end the call.
      if (transfer.takenBytes === 0 && transfer.waits === 0) transfers.delete(signal)
    }
  }

  /** @throws CacheError VALUE_TOO_LARGE if a transfer would exceed what one call may take of a full node */
  requireShare(kind: TransferKind, signal: AbortSignal, valueBytes = 0): void {
    const { memory, valueBytesMax } = this.#ports
    const transfer = this.#transfers[kind].get(signal)
    const bytes = COPIES * valueBytes
    if (transfer === undefined || transfer.askedBytes === 0 || this.#fits(transfer, bytes)) return
    const bytesMax = Math.max(valueBytesMax, memory.limitBytes * TRANSFER_SHARE_MAX)
    if (transfer.askedBytes + bytes > COPIES * bytesMax)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the node is full, and has memory for only ${bytesMax} bytes of values in one call: split the call`,
      )
  }

  /** Returns the total size of a transfer's values, including the values that still wait for memory. */
  valueBytesOf(kind: TransferKind, signal: AbortSignal): number {
    return (this.#transfers[kind].get(signal)?.askedBytes ?? 0) / COPIES
  }

  #transferOf(kind: TransferKind, signal: AbortSignal): Transfer {
    if (this.#takenBytes === 0 && this.#waiters.size === 0)
      this.#baseRestBytes = this.#ports.memory.held('rest')
    const transfers = this.#transfers[kind]
    return transfers.get(signal) ?? this.#begin(transfers, signal)
  }

  #begin(transfers: Map<AbortSignal, Transfer>, signal: AbortSignal): Transfer {
    const connection = this.#callers.connectionOf(signal)
    const transfer = {
      connection,
      hasCollected: false,
      waits: 0,
      takenBytes: 0,
      askedBytes: 0,
      ownBytes: 0,
    }
    transfers.set(signal, transfer)
    signal.addEventListener('abort', () => {
      transfers.delete(signal)
      this.#count(transfer, -transfer.takenBytes)
      this.#uncollectedBytes += transfer.takenBytes
      this.#unsampledBytes += transfer.takenBytes
      this.#expect(0)
      if (this.#waiters.size > 0 || this.#unsampledBytes > MIB) this.#retryAfter(0)
    })
    return transfer
  }

  #wait(request: Omit<Waiter, 'end'>): Promise<void> {
    return new Promise((resolve, reject) => {
      const deadline = this.#ports.scheduler.after(WAIT_MS_MAX, () => waiter.end(overloaded()))
      const end = (error?: CacheError): void => {
        deadline.cancel()
        this.#waiters.delete(waiter)
        if (error === undefined) resolve()
        else reject(error)
      }
      const waiter = { ...request, end }
      this.#waiters.add(waiter)
      this.#retryAfter(0)
    })
  }

  #fits({ connection }: Transfer, bytes: number): boolean {
    const { highBytes, busyBytes } = this.#ports.memory
    let sharedBytes = this.#takenBytes
    // Do not charge `ownBytes` to the shared budget, because the node evicted entries to make room for those bytes.
    // This way, a slow caller with a large value cannot block small transfers.
    for (const transfers of Object.values(this.#transfers))
      sharedBytes -= transfers.values().next().value?.ownBytes ?? 0
    const connectionBytes = connection && bytes + (this.#takenBytesByConnection.get(connection) ?? 0)
    const reservedBytes =
      connectionBytes !== undefined && connectionBytes <= RESERVED_BYTES / 2 ? RESERVED_BYTES : 0
    return sharedBytes + bytes <= SHARED_BYTES + reservedBytes + Math.max(0, highBytes - busyBytes)
  }

  #grant(transfer: Transfer, bytes: number): void {
    transfer.takenBytes += bytes
    this.#count(transfer, bytes)
    this.#expect(0)
  }

  #count({ connection }: Transfer, bytes: number): void {
    this.#takenBytes += bytes
    const byConnection = this.#takenBytesByConnection
    if (connection !== undefined) byConnection.set(connection, (byConnection.get(connection) ?? 0) + bytes)
  }

  /**
   * Tells the memory account how much memory transfers will need, so that the node evicts entries in advance. The
   * forecast covers the memory already granted, plus `awaitedBytes`.
   */
  #expect(awaitedBytes: number): void {
    const { memory } = this.#ports
    this.#baseRestBytes = Math.min(this.#baseRestBytes, memory.held('rest'))
    const grantedBytes = this.#takenBytes === 0 ? 0 : this.#baseRestBytes + this.#takenBytes
    const bytes =
      awaitedBytes === 0 ? grantedBytes : Math.max(grantedBytes, memory.held('rest')) + awaitedBytes
    memory.expectedRestBytes = Math.min(memory.restBytesMax, bytes)
  }

  #retryAfter(delayMs: number): void {
    if (this.#isRetryImminent) return
    this.#isRetryImminent = delayMs === 0
    this.#retry?.cancel()
    this.#retry = this.#ports.scheduler.after(delayMs, () => {
      this.#isRetryImminent = false
      this.#serveWaiters()
    })
  }

  #serveWaiters(): void {
    let awaitedBytes = 0
    for (const { transfers, signal, bytes, end } of this.#waiters) {
      const transfer = transfers.get(signal)
      const mayEvict = isOldest(transfers, signal)
      if (transfer !== undefined && mayEvict && !this.#fits(transfer, bytes))
        this.#collectBeforeEvicting(transfer)
      if (transfer === undefined) end(cancelled())
      else if (this.#fits(transfer, bytes) || (mayEvict && this.#hasRoom(bytes))) {
        if (!this.#fits(transfer, bytes)) transfer.ownBytes += bytes
        this.#grant(transfer, bytes)
        end()
      } else if (mayEvict) awaitedBytes += bytes
    }
    this.#expect(awaitedBytes)
    this.#unsampledBytes = 0
    this.#ports.process.sample()
    if (this.#waiters.size === 0) return
    this.#cancelStalledCall()
    this.#retryAfter(RETRY_MS)
  }

  #cancelStalledCall(): void {
    const { request, reply, restore } = this.#transfers
    const waiting = new Set([...this.#waiters].map(({ signal }) => signal))
    const holdingOf = (signal: AbortSignal): Holding => ({
      valueBytes: ((request.get(signal) ?? reply.get(signal))?.takenBytes ?? 0) / COPIES,
      isWaiting: waiting.has(signal),
    })
    const isRestoreWaiting = [...restore.keys()].some((signal) => waiting.has(signal))
    const blocker = this.#callers.findBlocker(this.#ports.clock.monotonicMs(), holdingOf, isRestoreWaiting)
    if (blocker === undefined) return
    // The waiting calls of that connection would only take the freed memory, and stall too.
    for (const { signal, end } of this.#waiters)
      if (this.#callers.connectionOf(signal) === blocker.connection) end(slowCaller())
    blocker.cancel()
  }

  /** Returns whether the process has room for `bytes` in addition to the memory granted to other transfers. */
  #hasRoom(bytes: number): boolean {
    const { memory } = this.#ports
    const hasRoom = (): boolean => {
      this.#expect(bytes)
      // The memory account cannot track usage beyond `restBytesMax`, so a transfer that reaches this cap must run
      // alone. Only very small nodes reach the cap.
      if (memory.expectedRestBytes === memory.restBytesMax && this.#takenBytes > 0) return false
      return memory.makeRoom(memory.expectedRestBytes - memory.held('rest'))
    }
    if (this.#uncollectedBytes < SHARED_BYTES || hasRoom()) return hasRoom()
    this.#collect()
    return hasRoom()
  }

  /** Collects garbage once for each large transfer, so that no entries are evicted for the garbage of earlier calls. */
  #collectBeforeEvicting(transfer: Transfer): void {
    if (transfer.hasCollected || transfer.askedBytes <= SHARED_BYTES) return
    transfer.hasCollected = true
    this.#collect()
  }

  #collect(): void {
    this.#uncollectedBytes = 0
    this.#ports.process.collect()
  }
}

function isOldest(transfers: ReadonlyMap<AbortSignal, Transfer>, signal: AbortSignal): boolean {
  return transfers.keys().next().value === signal
}

function cancelled(): CacheError {
  return new CacheError('ABORTED', 'the call was cancelled')
}

function overloaded(): CacheError {
  return new CacheError(
    'OVERLOADED',
    'the node has no memory for more large calls: make fewer at a time, or raise memory.limit',
  )
}

function slowCaller(): CacheError {
  return new CacheError(
    'OVERLOADED',
    'the node is full, and this connection is slow to send its requests or read its replies: make fewer large calls at a time',
  )
}
