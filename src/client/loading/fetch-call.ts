/**
 * FETCH: returns an entry, or grants this client the lease to load it.
 *
 * While another client loads the entry, the node answers when that ends, or when half of the call's time is over. So a
 * call without any answer means that the node can't be reached, however long the load takes.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import {
  Codec,
  type FetchMode,
  Flag,
  Opcode,
  RECORD_VERSION,
  ReadCode,
  TICKET,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type CallServices, OneRead } from '../calls/call.ts'
import type { Link } from '../calls/pending.ts'
import { needOperation } from '../calls/protocol-version.ts'
import { expectStatus, LargeRead, readValue, type ValueReceiver } from '../calls/read-call.ts'
import { readShownEntry, SHOWN_IS_LARGE } from '../calls/shown-entry.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { NearRead } from '../near/near-read.ts'
import type { Entry } from '../operations/entry.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { Reader } from '../order/pending-operation.ts'

export interface Fetched {
  /**
   * - `again`: whoever loaded the entry has finished or given up, or still loads it.
   * - `passed`: another process has loaded a value that is new enough for this call, but may not have stored it.
   */
  readonly kind: 'fresh' | 'granted' | 'stale' | 'again' | 'passed'
  /** With `passed`. */
  readonly value?: unknown
  /** With `again`: what to ask with next. 0: nothing. */
  readonly ticket?: number
  /** With `again`: whether the node has said that it let the call wait. */
  readonly hasWaited?: boolean
  /** The fresh entry, or a stale one that may be used meanwhile. */
  readonly entry: Entry<unknown> | undefined
  /** The lease to load the entry. 0: none. */
  readonly token: number
  /** Whether a later write of this client may have come first, so that it does not end a lease of this call. */
  readonly isSuperseded?: boolean
}

export interface FetchRequest {
  readonly key: string
  readonly mode: (typeof FetchMode)[keyof typeof FetchMode]
  /** Whether a stale entry is returned instead of waiting for whoever loads the entry. */
  readonly acceptsStale: boolean
  /** Longest time that the load may take. */
  readonly loadMs: number
  /** From the last `again` of the call; 0: none. */
  readonly ticket: number
  /** Encoded. An entry that is older than an invalidation of one of them counts as missing. */
  readonly tags: Uint8Array | undefined
  readonly deadlineMs: number
  readonly timeoutMs: number
}

/** The deletion of the key waits for its flush. */
const DELETED: Fetched = { kind: 'fresh', entry: undefined, token: 0 }

export class FetchCall extends OneRead<Fetched> implements Reader, ValueReceiver {
  readonly readKind: number = ReadCode.primary
  readonly operation = 'getOrSet'
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #request: FetchRequest
  readonly #near: NearRead | undefined
  /** What was found, while its large value is being read. */
  #found: Pick<Fetched, 'kind' | 'token'> = { kind: 'fresh', token: 0 }

  constructor(services: CallServices, region: RegionHandle, request: FetchRequest, near?: NearRead) {
    super(request.deadlineMs, undefined)
    this.#services = services
    this.#region = region
    this.#request = request
    this.#near = near
  }

  get region(): RegionHandle {
    return this.#region
  }

  protected get order(): CallOrder {
    return this.#services.router.order
  }

  override keyOf(): string {
    return this.#request.key
  }

  enqueue(order: CallOrder): void {
    // Before the operation gets its number: the members of long calls that this sends are earlier ones.
    if (order.reservingWrites > 0) order.sendReserved(this.#region, this.#request.key, false)
    // A write that passes it has to know its attempt, so it has an operation even while it is alone.
    this.pending = order.newOperation(this, 0, 'fetch', this.#region, this.#request.key)
    this.ticket = order.enterRead(this, 0, this.#region, this.#request.key)
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#request.key)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    needOperation(Opcode.fetch, link)
    const { mode, acceptsStale, loadMs, timeoutMs, ticket, tags } = this.#request
    if (ticket > 0 && link.streamVersion >= RECORD_VERSION) {
      w.uint8(TICKET)
      w.varint(ticket)
    }
    const flags =
      (this.readKind << 2) |
      (acceptsStale ? Flag.allowStale : 0) |
      (tags === undefined ? 0 : Flag.tags) |
      (this.#near?.flags(link, target.regionId) ?? 0)
    writeOperationStart(w, Opcode.fetch, flags, timeoutMs / 2)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    if (tags !== undefined) w.raw(tags)
    w.uint8(mode)
    w.varint(loadMs)
  }

  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.#near?.answered(link, requestId)
    switch (status) {
      case Status.again:
        if (link.protocolVersion >= RECORD_VERSION) this.#again(r.varint(), r.uint8() === 1)
        else this.#again(0)
        return
      case Status.passed:
        if (!this.isLate) this.#found = { kind: 'passed', token: 0 }
        if (r.bytes[r.at] === Codec.none) {
          r.skip(2)
          this.receive(slot, undefined)
        } else readValue(this, slot, r, Opcode.get, this.#services, this.#region, this.#request.key)
        return
      case Status.absent:
        this.resolve(DELETED)
        return
      case Status.large:
        r.varint()
        this.#readLarge(0)
        return
      case Status.granted:
        this.#shown('granted', r.varint(), r)
        return
      case Status.stale:
        this.#shown('stale', 0, r)
        return
      default:
        expectStatus(status, Status.ok)
        readValue(this, slot, r, Opcode.getEntry, this.#services, this.#region, this.#request.key, this.#near)
    }
  }

  /** Receives the entry, whose value was perhaps read separately. */
  receive(_slot: number, entry: unknown): void {
    const { kind, token } = this.#found
    const isSuperseded = this.pending?.isOvertaken === true && this.pending.attempts > 1
    if (kind === 'passed') this.resolve({ kind, token, entry: undefined, value: entry })
    // What was fresh may have been deleted in between.
    else if (entry === undefined && kind !== 'granted') this.#again(this.#request.ticket)
    else this.resolve({ kind, token, entry: entry as Entry<unknown> | undefined, isSuperseded })
  }

  /** Unlike a miss, the entry is there: the caller has to ask for the lease to replace it. */
  mismatch(slot: number, error: CacheError): void {
    this.reject(slot, error)
  }

  override reject(slot: number, error: CacheError): void {
    // The lease to load is worth more than the stale entry.
    const { kind, token } = this.#found
    if (kind === 'granted') this.resolve({ kind, token, entry: undefined })
    // A passed value that this client cannot decode is of no use. Without a ticket it gets the lease instead.
    else if (kind === 'passed' && error.code === 'SERIALIZATION') this.#again(0)
    else super.reject(slot, error)
  }

  #again(ticket: number, hasWaited = false): void {
    this.resolve({
      kind: 'again',
      entry: undefined,
      token: 0,
      ticket,
      hasWaited,
      isSuperseded: this.pending?.isOvertaken === true,
    })
  }

  #shown(kind: 'granted' | 'stale', token: number, r: ByteReader): void {
    if (!this.isLate) this.#found = { kind, token }
    let entry: ReturnType<typeof readShownEntry>
    try {
      entry = readShownEntry(r, this.#services, this.#region, this.#request.key)
    } catch (error) {
      // A stale value of another serializer is of no use. The next one will be.
      if (toCacheError(error).code === 'PROTOCOL_ERROR') throw error
    }
    if (entry === SHOWN_IS_LARGE) this.#readLarge(Flag.allowStale)
    else this.receive(0, entry)
  }

  #readLarge(flags: number): void {
    if (this.settled) return
    const { key, timeoutMs } = this.#request
    const options = { deadlineMs: this.deadlineMs, timeoutMs, readKind: this.readKind, link: undefined }
    const read = new LargeRead(
      this,
      0,
      this.#services,
      this.#region,
      key,
      Opcode.getEntry,
      flags | (this.readKind << 2),
      options,
    )
    this.#services.router.submit(read, 0)
  }
}
