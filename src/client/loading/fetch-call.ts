/**
 * The FETCH operation of `getOrSet` returns an entry. If the entry is missing, the node grants one client a lease,
 * which is the exclusive right to load and store the entry.
 *
 * If another client has the lease, the node delays its answer until that load ends, but for at most half of the call's
 * timeout. A timeout therefore means that the node is unreachable, and never that a load is slow.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, quoteKey, toCacheError } from '../../kernel/errors.ts'
import {
  AgainKind,
  Codec,
  type FetchMode,
  Flag,
  Opcode,
  ReadCode,
  TICKET,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type CallServices, OneRead } from '../calls/call.ts'
import type { Link } from '../calls/pending.ts'
import { expectStatus, LargeRead, readValue, type ValueReceiver } from '../calls/read-call.ts'
import { ATTACHED_VALUE_TOO_LARGE, readAttachedEntry } from '../calls/shown-entry.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { NearRead } from '../near-caches/near-read.ts'
import type { Entry } from '../operations/entry.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { Reader } from '../order/pending-operation.ts'
import { isRateLimitState } from '../rate-limits/rate-limit-state.ts'

export interface FetchResult {
  /**
   * - `fresh`: nothing has to be loaded.
   * - `granted`: this client has the lease, and has to load the entry.
   * - `stale`: another caller is loading the entry, and this call may return the stale entry.
   * - `again`: the client has to ask again, because another caller's load has ended or is still running.
   * - `passed`: another process has loaded a value that is new enough for this call, but may not have stored it.
   */
  readonly kind: 'fresh' | 'granted' | 'stale' | 'again' | 'passed'
  /** The value that the other process loaded, if `kind` is 'passed'. */
  readonly value?: unknown
  /**
   * If `kind` is 'again', identifies the lease that the call waited for, or is 0. The next FETCH sends it back, so that
   * the node can tell which loaded values are new enough for the call.
   */
  readonly ticket?: number
  /** If `kind` is 'again', whether the node reported that it held the request before answering. */
  readonly hasWaited?: boolean
  /** If `kind` is 'again', whether the call has waited for two loads in vain, and may load without the lease (R54). */
  readonly mayLoadAlone?: boolean
  /** The fresh entry, or a stale entry that may be used until the load ends. */
  readonly entry: Entry<unknown> | undefined
  /** Identifies the lease to load the entry, or is 0 if no lease was granted. */
  readonly token: number
  /**
   * Whether a later write of this client may have reached the node before this FETCH. A write normally revokes the
   * lease, but cannot revoke a lease granted after it. The client must then not store the loaded value.
   */
  readonly isSuperseded?: boolean
}

export interface FetchRequest {
  readonly key: string
  readonly mode: (typeof FetchMode)[keyof typeof FetchMode]
  /** Whether a stale entry is returned instead of waiting for whoever loads the entry. */
  readonly acceptsStale: boolean
  /** Longest time that the load may take. */
  readonly loadMs: number
  /** The ticket from the call's last 'again' answer, or 0 if there is none. */
  readonly ticket: number
  /**
   * The encoded tags that the read names. An entry that is older than an invalidation of one of them counts as missing.
   */
  readonly tags: Uint8Array | undefined
  readonly deadlineMs: number
  readonly timeoutMs: number
}

/** The key was deleted in a write-behind region, and the database still has the old row, so it must not be loaded. */
const DELETED_RESULT: FetchResult = { kind: 'fresh', entry: undefined, token: 0 }

export class FetchCall extends OneRead<FetchResult> implements Reader, ValueReceiver {
  readonly readKind: number = ReadCode.primary
  readonly operation = 'getOrSet'
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #request: FetchRequest
  readonly #nearRead: NearRead | undefined
  /** Remembers the node's answer while a large value is read separately. */
  #partialResult: Pick<FetchResult, 'kind' | 'token'> = { kind: 'fresh', token: 0 }

  constructor(services: CallServices, region: RegionHandle, request: FetchRequest, near?: NearRead) {
    super(request.deadlineMs, undefined)
    this.#services = services
    this.#region = region
    this.#request = request
    this.#nearRead = near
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
    // Unsent writes of this key from earlier calls such as `mset` go first, so that they get lower sequence numbers.
    if (order.writeReservationCount > 0) order.sendReserved(this.#region, this.#request.key, false)
    // Unlike other reads, a fetch is always registered as pending, because a later write of the key needs the fetch's
    // request id.
    this.pending = order.newOperation(this, 0, 'fetch', this.#region, this.#request.key)
    this.ticket = order.enterRead(this, 0, this.#region, this.#request.key)
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#request.key)
  }

  encode(_slot: number, w: ByteWriter, target: Target): void {
    const { mode, acceptsStale, loadMs, timeoutMs, ticket, tags } = this.#request
    if (ticket > 0) {
      w.uint8(TICKET)
      w.varint(ticket)
    }
    const flags =
      (this.readKind << 2) |
      (acceptsStale ? Flag.allowStale : 0) |
      (tags === undefined ? 0 : Flag.tags) |
      (this.#nearRead?.trackingFlags(target.regionId) ?? 0)
    writeOperationStart(w, Opcode.fetch, flags, timeoutMs / 2)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    if (tags !== undefined) w.raw(tags)
    w.uint8(mode)
    w.varint(loadMs)
  }

  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.#nearRead?.onAnswer(link, requestId)
    switch (status) {
      case Status.again:
        this.#resolveAskAgain(r.varint(), r.uint8())
        return
      case Status.passed:
        if (!this.isReadingLateResult) this.#partialResult = { kind: 'passed', token: 0 }
        if (r.bytes[r.at] === Codec.none) {
          r.skip(2)
          this.receive(slot, undefined)
        } else readValue(this, slot, r, Opcode.get, this.#services, this.#region, this.#request.key)
        return
      case Status.absent:
        this.resolve(DELETED_RESULT)
        return
      case Status.large:
        r.varint()
        this.#readLarge(0)
        return
      case Status.granted:
        this.#readAttachedEntry('granted', r.varint(), r)
        return
      case Status.stale:
        this.#readAttachedEntry('stale', 0, r)
        return
      default:
        expectStatus(status, Status.ok)
        readValue(
          this,
          slot,
          r,
          Opcode.getEntry,
          this.#services,
          this.#region,
          this.#request.key,
          this.#nearRead,
        )
    }
  }

  /** Receives the entry, whose value was perhaps read separately. */
  receive(slot: number, result: unknown): void {
    const entry = result as Entry<unknown> | undefined
    const { kind, token } = this.#partialResult
    const isSuperseded = this.pending?.isOvertaken === true && this.pending.attempts > 1
    if (kind === 'passed') this.resolve({ kind, token, entry: undefined, value: result })
    // The entry may have been deleted before its large value was read.
    else if (entry === undefined && kind !== 'granted') this.#resolveAskAgain(this.#request.ticket)
    else if (kind === 'fresh' && isRateLimitState(entry?.value))
      this.reject(slot, rateLimitError(this.#request.key))
    else this.resolve({ kind, token, entry, isSuperseded })
  }

  /**
   * Rejects if the value does not fit the schema. The entry exists, so the caller has to ask for a lease to replace it.
   */
  mismatch(slot: number, error: CacheError): void {
    this.reject(slot, error)
  }

  override reject(slot: number, error: CacheError): void {
    // If only reading the stale entry failed, the call goes on without it, so that the granted lease is not wasted.
    const { kind, token } = this.#partialResult
    if (kind === 'granted') this.resolve({ kind, token, entry: undefined })
    // This client cannot decode the value that another process loaded. Asking again without a ticket lets this client
    // get the lease and load the value itself.
    else if (kind === 'passed' && error.code === 'SERIALIZATION') this.#resolveAskAgain(0)
    else super.reject(slot, error)
  }

  #resolveAskAgain(ticket: number, again: number = AgainKind.atOnce): void {
    this.resolve({
      kind: 'again',
      entry: undefined,
      token: 0,
      ticket,
      hasWaited: again === AgainKind.waited,
      mayLoadAlone: again === AgainKind.alone,
      isSuperseded: this.pending?.isOvertaken === true,
    })
  }

  #readAttachedEntry(kind: 'granted' | 'stale', token: number, r: ByteReader): void {
    if (!this.isReadingLateResult) this.#partialResult = { kind, token }
    let entry: ReturnType<typeof readAttachedEntry>
    try {
      entry = readAttachedEntry(r, this.#services, this.#region, this.#request.key)
    } catch (error) {
      // A stale value that cannot be decoded is ignored, because the load will replace it.
      if (toCacheError(error).code === 'PROTOCOL_ERROR') throw error
    }
    if (entry === ATTACHED_VALUE_TOO_LARGE) this.#readLarge(Flag.allowStale)
    else this.receive(0, entry)
  }

  #readLarge(flags: number): void {
    if (this.settled) return
    const { key, timeoutMs } = this.#request
    const request = { region: this.#region, key, opcode: Opcode.getEntry, flags, timeoutMs }
    this.#services.router.submit(new LargeRead(this, 0, this.#services, request), 0)
  }
}

function rateLimitError(key: string): CacheError {
  const text = `the key ${quoteKey(key)} holds a rate limit, and not a value: give rate limits keys of their own`
  return new CacheError('WRONG_TYPE', text, { key })
}
