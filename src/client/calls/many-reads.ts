/**
 * A call that reads many keys, such as `mget`. It resolves with the values in the order of the keys, and rejects at the
 * first failure. If an argument is invalid, nothing is sent. A `slot` is the index of a key.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Opcode, type Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { MISS, type NearCache } from '../near-caches/near-cache.ts'
import { NearRead } from '../near-caches/near-read.ts'
import type { CallOrder, ReadTicket } from '../order/call-order.ts'
import { PendingOperation, type Reader } from '../order/pending-operation.ts'
import { type CallServices, type Deadline, OneCall } from './call.ts'
import type { Link } from './pending.ts'
import { deliverStored, encodeRead, expectStatus, isPlainRead, LargeRead, readValue } from './read-call.ts'
import type { RegionHandle, Target } from './target.ts'

export class ManyReads extends OneCall<unknown[]> implements Reader {
  readonly isWrite = false
  readonly lane = 'operations'
  readonly readKind: number
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #keys: readonly string[]
  readonly #flags: number
  readonly #timeoutMs: number
  readonly #tags: Uint8Array | undefined
  readonly #values: unknown[]
  readonly #near: NearCache | undefined
  readonly #stalenessMs: number | undefined
  /** For each key that missed the near cache, the object that stores the node's answer there. */
  readonly #nearReads: (NearRead | undefined)[] | undefined
  /**
   * Each key's place in the call order: a pending operation, or a cheaper ticket while nothing conflicts with the read.
   */
  readonly #orderEntries: (PendingOperation | ReadTicket | undefined)[]
  #unansweredCount: number
  /** The total size of the results received so far. */
  bytes = 0
  /** Retries per slot; allocated at the first retry. */
  #attempts: Uint16Array | undefined

  constructor(
    services: CallServices,
    region: RegionHandle,
    keys: readonly string[],
    readKind: number,
    flags: number,
    deadline: Deadline,
    tags: Uint8Array | undefined,
    near?: NearCache,
    stalenessMs?: number,
  ) {
    super(deadline.deadlineMs, undefined)
    this.readKind = readKind
    this.#services = services
    this.#region = region
    // A retry must ask for the same keys, whatever the application does with its array.
    this.#keys = keys.slice()
    this.#flags = flags | (readKind << 2)
    this.#timeoutMs = deadline.timeoutMs
    this.#tags = tags
    // The array starts sparse, but every element is set before the promise resolves.
    this.#values = new Array<unknown>(keys.length)
    this.#orderEntries = new Array<PendingOperation | ReadTicket | undefined>(keys.length)
    this.#unansweredCount = keys.length
    if (near !== undefined) {
      this.#near = near
      this.#stalenessMs = stalenessMs
      this.#nearReads = new Array<NearRead | undefined>(keys.length).fill(undefined)
    }
  }

  get operation(): string {
    return 'mget'
  }

  get region(): RegionHandle {
    return this.#region
  }

  get needsOnlyValue(): boolean {
    return isPlainRead(this.#flags, this.#tags)
  }

  get slots(): number {
    return this.#keys.length
  }

  override keyOf(slot: number): string | undefined {
    return this.#keys[slot]
  }

  submit(): void {
    const { router } = this.#services
    // If the signal has already aborted the call, nothing is submitted.
    for (let slot = 0; slot < this.#keys.length && !this.settled; slot++) {
      if (this.#answerFromNearCache(slot)) continue
      router.submit(this, slot)
      if (!this.settled) continue
      // The call has succeeded already if a node in this process answered every key synchronously.
      if (this.#unansweredCount === 0) return
      // This key failed the call. The call's frames leave at the end of the event-loop turn, so earlier keys can still be
      // withdrawn.
      if (slot > 0) this.abandon()
      return
    }
    if (this.#keys.length === 0) this.resolve(this.#values)
  }

  /** Answers the key from the near cache. On a miss, returns false and prepares to cache the node's answer. */
  #answerFromNearCache(slot: number): boolean {
    if (this.#near === undefined || this.#nearReads === undefined) return false
    const key = this.#keys[slot] as string
    const value = this.#near.read(this.#region, key, this.#stalenessMs)
    if (value === MISS) {
      this.#nearReads[slot] = new NearRead(this.#near, this.#region, key)
      return false
    }
    this.receive(slot, value)
    return true
  }

  /** Withdraws the unsent reads, and cancels the sent ones at their nodes. */
  abandon(): void {
    this.#services.router.abandon(this, new CacheError('ABORTED', 'another key of the same call failed'))
  }

  enqueue(order: CallOrder, slot: number): void {
    const ticket = order.enterRead(this, slot, this.#region, this.#keys[slot] as string)
    if (ticket !== undefined) this.#orderEntries[slot] = ticket
  }

  promote(slot: number, createOperation: () => PendingOperation): PendingOperation {
    const orderEntry = createOperation()
    this.#orderEntries[slot] = orderEntry
    return orderEntry
  }

  override leaveOrder(slot: number, outcome: unknown): void {
    const orderEntry = this.#orderEntries[slot]
    if (orderEntry instanceof PendingOperation) orderEntry.end(outcome)
    else if (orderEntry !== undefined) {
      this.#services.router.order.leave(orderEntry)
      this.#orderEntries[slot] = undefined
    }
  }

  override pendingOf(slot: number): PendingOperation | undefined {
    const orderEntry = this.#orderEntries[slot]
    return orderEntry instanceof PendingOperation ? orderEntry : undefined
  }

  override reject(slot: number, error: CacheError): void {
    if (!this.settled)
      for (let otherSlot = 0; otherSlot < this.#orderEntries.length; otherSlot++)
        this.leaveOrder(otherSlot, error)
    super.reject(slot, error)
  }

  locate(slot: number, target: Target): void {
    target.setKey(this.#region, this.#keys[slot] as string)
  }

  /** Fills in `op` for a direct read from a node in this process. Returns false if the read has to go in a frame. */
  describe(_slot: number, op: Operation): boolean {
    op.opcode = Opcode.get
    op.flags = this.#flags
    return this.#tags === undefined && this.#near === undefined
  }

  encode(slot: number, w: ByteWriter, target: Target): void {
    const flags = this.#flags | (this.#nearReads?.[slot]?.trackingFlags(target.regionId) ?? 0)
    encodeRead(w, Opcode.get, flags, this.#timeoutMs, target, this.#tags)
  }

  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    const start = r.at
    this.#nearReads?.[slot]?.onAnswer(link, requestId)
    this.#readResult(slot, status, r)
    this.bytes += r.at - start
  }

  #readResult(slot: number, status: number, r: ByteReader): void {
    const near = this.#nearReads?.[slot]
    if (status === Status.absent) {
      if (!this.settled) near?.store(undefined)
      this.receive(slot, undefined)
    } else if (status === Status.large) {
      r.varint()
      if (!this.settled) this.#readOnBulkStream(slot)
    } else {
      expectStatus(status, Status.ok)
      readValue(this, slot, r, Opcode.get, this.#services, this.#region, this.#keys[slot] as string, near)
    }
  }

  receive(slot: number, value: unknown): void {
    if (this.isReadingLateResult) return
    this.leaveOrder(slot, undefined)
    this.#values[slot] = value
    if (--this.#unansweredCount === 0) this.resolve(this.#values)
  }

  receiveStored(slot: number, stored: RawValue | undefined): void {
    deliverStored(this, slot, this.#services, this.#region, this.#keys[slot] as string, stored)
  }

  override nextAttempt(slot: number): number {
    this.#attempts ??= new Uint16Array(this.#keys.length)
    this.#attempts[slot] = (this.#attempts[slot] as number) + 1
    return this.#attempts[slot] as number
  }

  #readOnBulkStream(slot: number): void {
    const read = new LargeRead(this, slot, this.#services, {
      region: this.#region,
      key: this.#keys[slot] as string,
      opcode: Opcode.get,
      flags: this.#flags,
      timeoutMs: this.#timeoutMs,
      tags: this.#tags,
    })
    this.#services.router.submit(read, 0)
  }
}
