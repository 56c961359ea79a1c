/**
 * Limits the memory of values that pass through a node as whole buffers: the requests and replies of unary calls, and
 * restored values. Other traffic is streamed into the engine and out of it, and needs no such limit.
 *
 * Invariants:
 * - Together, transfers use SHARED_BYTES and whatever memory the entries leave free. Beyond that they wait.
 * - Only the oldest transfer of each kind may use more, once entries were evicted for it.
 * - Every wait ends after WAIT_MS_MAX, because a small node may have no memory for two of the largest values.
 * - A transfer keeps its memory until its signal fires.
 */

import { CacheError } from './errors.ts'
import type { MemoryAccount } from './memory-account.ts'
import type { ProcessMemory } from './process-memory.ts'
import type { Scheduler, Timer } from './scheduler.ts'

/** A request may wait for its own reply, so the kinds must not wait for each other. */
export type TransferKind = 'request' | 'reply' | 'restore'

export interface TransferBudgetPorts {
  readonly memory: MemoryAccount
  readonly process: Pick<ProcessMemory, 'sample' | 'collect'>
  readonly scheduler: Scheduler
  readonly valueBytesMax: number
}

interface Transfer {
  takenBytes: number
  /** The bytes that the transfer has taken or waits for. */
  askedBytes: number
  /** The part of `takenBytes` that the transfer got as the oldest of its kind. */
  ownBytes: number
}

interface Waiter {
  readonly transfers: ReadonlyMap<AbortSignal, Transfer>
  readonly signal: AbortSignal
  readonly bytes: number
  end(error?: CacheError): void
}

/** Calls with less need no budget, because the limit on their number bounds their memory. */
export const UNBUDGETED_BYTES_MAX = 2048

const MIB = 1024 * 1024
/** A value exists this many times on its way: as it was received, as a message, and in the buffer that is sent. */
const COPIES = 3
const SHARED_BYTES = 12 * MIB
/** The most memory that transfers may already hold while they wait. */
const WAITING_BYTES_MAX = 8 * MIB
/** On a full node, one transfer may carry this share of the limit, or the largest value if that is more. */
const TRANSFER_SHARE_MAX = 1 / 32
const WAIT_MS_MAX = 30_000
/** How often the oldest transfers check whether eviction has made room. */
const RETRY_MS = 20

export class TransferBudget {
  readonly #ports: TransferBudgetPorts
  /** The transfers of each kind by their signals, oldest first. */
  readonly #transfers: Record<TransferKind, Map<AbortSignal, Transfer>> = {
    request: new Map(),
    reply: new Map(),
    restore: new Map(),
  }
  readonly #waiters = new Set<Waiter>()
  #takenBytes = 0
  #waitingBytes = 0
  /** The account's `rest` without the present transfers. */
  #baseRestBytes = 0
  /** The bytes of ended transfers since the last collection and the last sample that this class asked for. */
  #uncollectedBytes = 0
  #unsampledBytes = 0
  #retry: Timer | undefined
  #isRetryImminent = false

  constructor(ports: TransferBudgetPorts) {
    this.#ports = ports
  }

  /**
   * Adds a value to the transfer that `signal` identifies, and resolves once there is memory for it.
   * @param heldBytes the memory that the caller holds while it waits
   * @throws CacheError OVERLOADED, ABORTED, or VALUE_TOO_LARGE if the values of one transfer are too large together
   */
  async take(kind: TransferKind, signal: AbortSignal, valueBytes: number, heldBytes = 0): Promise<void> {
    if (signal.aborted) throw cancelled()
    const { memory, valueBytesMax } = this.#ports
    if (this.#takenBytes === 0 && this.#waiters.size === 0) this.#baseRestBytes = memory.held('rest')
    const transfers = this.#transfers[kind]
    const transfer = transfers.get(signal) ?? this.#begin(transfers, signal)
    const bytes = COPIES * valueBytes
    if (this.#fits(bytes)) {
      transfer.askedBytes += bytes
      return this.#grant(transfer, bytes)
    }
    const bytesMax = Math.max(valueBytesMax, memory.limitBytes * TRANSFER_SHARE_MAX)
    if (transfer.askedBytes > 0 && transfer.askedBytes + bytes > COPIES * bytesMax)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the node is full, and has memory for only ${bytesMax} bytes of values in one call: split the call`,
      )
    const countedBytes = isOldest(transfers, signal) ? 0 : heldBytes
    if (this.#waitingBytes + countedBytes > WAITING_BYTES_MAX) throw overloaded()
    transfer.askedBytes += bytes
    this.#waitingBytes += countedBytes
    await this.#wait({ transfers, signal, bytes }).finally(() => (this.#waitingBytes -= countedBytes))
  }

  /** The bytes of the values that a transfer has taken memory for, or waits for. */
  valueBytesOf(kind: TransferKind, signal: AbortSignal): number {
    return (this.#transfers[kind].get(signal)?.askedBytes ?? 0) / COPIES
  }

  #begin(transfers: Map<AbortSignal, Transfer>, signal: AbortSignal): Transfer {
    const transfer = { takenBytes: 0, askedBytes: 0, ownBytes: 0 }
    transfers.set(signal, transfer)
    signal.addEventListener('abort', () => {
      transfers.delete(signal)
      this.#takenBytes -= transfer.takenBytes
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

  #fits(bytes: number): boolean {
    const { highBytes, busyBytes } = this.#ports.memory
    let sharedBytes = this.#takenBytes
    // Entries were evicted for these bytes, so a slow caller does not keep small transfers waiting.
    for (const transfers of Object.values(this.#transfers))
      sharedBytes -= transfers.values().next().value?.ownBytes ?? 0
    return sharedBytes + bytes <= SHARED_BYTES + Math.max(0, highBytes - busyBytes)
  }

  #grant(transfer: Transfer, bytes: number): void {
    transfer.takenBytes += bytes
    this.#takenBytes += bytes
    this.#expect(0)
  }

  /** Tells the account how far `rest` will grow with the granted transfers and with `awaitedBytes`. */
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
      if (transfer === undefined) end(cancelled())
      else if (this.#fits(bytes) || (mayEvict && this.#hasRoom(bytes))) {
        if (!this.#fits(bytes)) transfer.ownBytes += bytes
        this.#grant(transfer, bytes)
        end()
      } else if (mayEvict) awaitedBytes += bytes
    }
    this.#expect(awaitedBytes)
    this.#unsampledBytes = 0
    this.#ports.process.sample()
    if (this.#waiters.size > 0) this.#retryAfter(RETRY_MS)
  }

  /** Whether the process can grow by `bytes` and by what other transfers were granted. */
  #hasRoom(bytes: number): boolean {
    const { memory, process } = this.#ports
    const hasRoom = (): boolean => {
      this.#expect(bytes)
      // The account ignores growth beyond `restBytesMax`. Only a lone transfer may use that, on a very small node.
      if (memory.expectedRestBytes === memory.restBytesMax && this.#takenBytes > 0) return false
      return memory.makeRoom(memory.expectedRestBytes - memory.held('rest'))
    }
    if (this.#uncollectedBytes < SHARED_BYTES || hasRoom()) return hasRoom()
    this.#uncollectedBytes = 0
    process.collect()
    return hasRoom()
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
