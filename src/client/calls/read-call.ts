/**
 * Reads of one key. If the node answers that the value is too large for the ordinary stream, the read is repeated on
 * the bulk stream, which carries large values. The application sees only one call.
 *
 * `get` is the hottest path: a call allocates one promise and this object, nothing else.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { Flag, Opcode, type Operation, writeOperationStart, writeTarget } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { ValueMismatch } from '../codecs/value-format.ts'
import type { BulkCall } from '../connection/bulk.ts'
import type { NearRead } from '../near-caches/near-read.ts'
import { type EntryHead, makeEntry, readEntryHead } from '../operations/entry.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { Reader } from '../order/pending-operation.ts'
import { type CallServices, type Deadline, OneRead } from './call.ts'
import type { Call, Link } from './pending.ts'
import type { RegionHandle, Target } from './target.ts'

export type ReadOpcode = typeof Opcode.get | typeof Opcode.getEntry | typeof Opcode.has | typeof Opcode.ttl

const METHOD_NAMES: Readonly<Record<ReadOpcode, string>> = {
  [Opcode.get]: 'get',
  [Opcode.getEntry]: 'getEntry',
  [Opcode.has]: 'has',
  [Opcode.ttl]: 'ttl',
}

/** Receives the value of a read, from the operations stream or the bulk stream. */
export interface ValueReceiver {
  receive(slot: number, value: unknown, head?: EntryHead): void
  reject(slot: number, error: CacheError): void
  isSettled(slot: number): boolean
  leaveOrder?(slot: number, outcome: unknown): void
  /**
   * Reports a value that does not fit the region's schema or version. Without this method, the read counts as a miss.
   */
  mismatch?(slot: number, error: ValueMismatch, head: EntryHead | undefined): void
}

export class ReadCall extends OneRead<unknown> implements Reader, ValueReceiver {
  readonly readKind: number
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #key: string
  readonly #opcode: ReadOpcode
  readonly #flags: number
  readonly #timeoutMs: number
  /**
   * The encoded tags that the read names. An entry that is older than an invalidation of one of them counts as absent.
   */
  readonly #tags: Uint8Array | undefined
  /** Stores the node's answer in the near cache, if the read has missed there. */
  readonly #nearRead: NearRead | undefined

  constructor(
    services: CallServices,
    region: RegionHandle,
    key: string,
    opcode: ReadOpcode,
    readKind: number,
    flags: number,
    deadline: Deadline,
    link: Link | undefined,
    tags?: Uint8Array,
    near?: NearRead,
  ) {
    super(deadline.deadlineMs, link)
    this.readKind = readKind
    this.#services = services
    this.#region = region
    this.#key = key
    this.#opcode = opcode
    this.#flags = flags | (readKind << 2)
    this.#timeoutMs = deadline.timeoutMs
    this.#tags = tags
    this.#nearRead = near
  }

  get operation(): string {
    return METHOD_NAMES[this.#opcode]
  }

  get region(): RegionHandle {
    return this.#region
  }

  get needsOnlyValue(): boolean {
    return (
      (this.#opcode === Opcode.get || this.#opcode === Opcode.has) && isPlainRead(this.#flags, this.#tags)
    )
  }

  protected get order(): CallOrder {
    return this.#services.router.order
  }

  override keyOf(): string {
    return this.#key
  }

  enqueue(order: CallOrder): void {
    if (this.link === undefined) this.ticket = order.enterRead(this, 0, this.#region, this.#key)
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#key)
  }

  /** Fills in `op` for a direct read from a node in this process. Returns false if the read has to go in a frame. */
  describe(_slot: number, op: Operation): boolean {
    op.opcode = this.#opcode
    op.flags = this.#flags
    return this.#tags === undefined && this.#nearRead === undefined
  }

  encode(_slot: number, w: ByteWriter, target: Target): void {
    const flags = this.#flags | (this.#nearRead?.trackingFlags(target.regionId) ?? 0)
    encodeRead(w, this.#opcode, flags, this.#timeoutMs, target, this.#tags)
  }

  result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.#nearRead?.onAnswer(link, requestId)
    switch (this.#opcode) {
      case Opcode.has:
        expectStatus(status, Status.ok, Status.absent)
        this.resolve(status === Status.ok)
        return
      case Opcode.ttl:
        this.resolve(status === Status.ok ? readRemainingTtlMs(r) : undefined)
        return
      default:
        if (status === Status.absent) {
          if (!this.settled) this.#nearRead?.store(undefined)
          this.resolve(undefined)
        } else if (status === Status.large) {
          const bytes = r.varint()
          if (!this.settled) this.download(bytes, () => this.#readOnBulkStream(slot))
        } else {
          expectStatus(status, Status.ok)
          readValue(this, slot, r, this.#opcode, this.#services, this.#region, this.#key, this.#nearRead)
        }
    }
  }

  receive(_slot: number, value: unknown): void {
    this.resolve(value)
  }

  receiveStored(slot: number, stored: RawValue | undefined): void {
    if (this.#opcode === Opcode.has) this.resolve(stored !== undefined)
    else deliverStored(this, slot, this.#services, this.#region, this.#key, stored)
  }

  #readOnBulkStream(slot: number): void {
    const read = new LargeRead(this, slot, this.#services, {
      region: this.#region,
      key: this.#key,
      opcode: this.#opcode,
      flags: this.#flags,
      timeoutMs: this.#timeoutMs,
      tags: this.#tags,
    })
    this.#services.router.submit(read, 0)
  }
}

/** A call for which a large value is read. That read has the same deadline, and goes to the same replicas. */
type LargeValueReceiver = ValueReceiver & Pick<Call, 'deadlineMs' | 'readKind' | 'link'>

interface LargeReadRequest {
  readonly region: RegionHandle
  readonly key: string
  readonly opcode: ReadOpcode
  /** The flags of the read. The receiver's ReadCode is added to them. */
  readonly flags: number
  readonly timeoutMs: number
  readonly tags?: Uint8Array | undefined
}

/** Reads a large value on the bulk stream for another call. */
export class LargeRead implements BulkCall {
  readonly isWrite = false
  readonly lane = 'bulk'
  readonly upload = undefined
  readonly deadlineMs: number
  readonly readKind: number
  readonly link: Link | undefined
  uploadId = 0
  downloadBytes = 0
  readonly #receiver: ValueReceiver
  readonly #receiverSlot: number
  readonly #services: CallServices
  readonly #request: LargeReadRequest
  #attempts = 0
  #head: EntryHead | undefined
  #codec = 0

  constructor(receiver: LargeValueReceiver, slot: number, services: CallServices, request: LargeReadRequest) {
    this.#receiver = receiver
    this.#receiverSlot = slot
    this.#services = services
    this.#request = request
    this.deadlineMs = receiver.deadlineMs
    this.readKind = receiver.readKind
    this.link = receiver.link
  }

  get origin(): unknown {
    return this.#receiver
  }

  keyOf(): string {
    return this.#request.key
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#request.region, this.#request.key)
  }

  encode(_slot: number, w: ByteWriter, target: Target): void {
    const { opcode, flags, timeoutMs, tags } = this.#request
    encodeRead(w, opcode, flags | (this.readKind << 2), timeoutMs, target, tags)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    const { region, key, opcode } = this.#request
    if (status === Status.absent) {
      this.#receiver.receive(this.#receiverSlot, undefined)
    } else if (status === Status.chunked) {
      this.#head =
        opcode === Opcode.getEntry ? readEntryHead(r, this.#services.router.topology.clusterId) : undefined
      this.#codec = r.uint8()
      this.downloadBytes = r.varint()
    } else {
      // Since the first request, the large value was replaced by one that fits into the result.
      expectStatus(status, Status.ok)
      readValue(this.#receiver, this.#receiverSlot, r, opcode, this.#services, region, key)
    }
  }

  lateResult(_slot: number, status: number, r: ByteReader): void {
    if (status === Status.absent) return
    if (this.#request.opcode === Opcode.getEntry) readEntryHead(r, '')
    r.uint8()
    const length = r.varint()
    if (status !== Status.chunked) r.skip(length)
  }

  onDownloaded(bytes: Uint8Array): void {
    decodeAndDeliver(
      this.#receiver,
      this.#receiverSlot,
      this.#services,
      this.#request.region,
      this.#request.key,
      this.#head,
      this.#codec,
      bytes,
      0,
      bytes.length,
      true,
    )
  }

  reject(_slot: number, error: CacheError): void {
    this.#receiver.reject(this.#receiverSlot, error)
  }

  isSettled(): boolean {
    return this.#receiver.isSettled(this.#receiverSlot)
  }

  nextAttempt(): number {
    return ++this.#attempts
  }

  lost(): void {}

  wasLost(): boolean {
    return false
  }
}

/** @throws CacheError PROTOCOL_ERROR when a node answers with a status that the operation does not have. */
export function expectStatus(
  status: number,
  expected: number,
  second: number = expected,
  third: number = expected,
): void {
  if (status !== expected && status !== second && status !== third)
    throw new CacheError('PROTOCOL_ERROR', `a result has the unexpected status ${status}`)
}

function readRemainingTtlMs(r: ByteReader): number {
  const remainingMs = r.float64()
  // A fresh entry has at least 1 ms left, which is the shortest time to live that `set` takes.
  return remainingMs < 0 ? Number.POSITIVE_INFINITY : remainingMs && Math.max(1, remainingMs)
}

/**
 * Writes a GET, GET_ENTRY, HAS or TTL of the target's key.
 * @param tags the encoded tags that the read names. An entry written before an invalidation of one of them is taken as
 * absent.
 */
export function encodeRead(
  w: ByteWriter,
  opcode: ReadOpcode,
  flags: number,
  timeoutMs: number,
  target: Target,
  tags: Uint8Array | undefined,
): void {
  writeOperationStart(w, opcode, tags === undefined ? flags : flags | Flag.tags, timeoutMs)
  writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
  if (tags !== undefined) w.raw(tags)
}

/** Reads the payload of an `ok` and passes the value on, unless the slot has settled. */
export function readValue(
  receiver: ValueReceiver,
  slot: number,
  r: ByteReader,
  opcode: ReadOpcode,
  services: CallServices,
  region: RegionHandle,
  key: string,
  near?: NearRead,
): void {
  const head = opcode === Opcode.getEntry ? readEntryHead(r, services.router.topology.clusterId) : undefined
  const codec = r.uint8()
  const length = r.varint()
  const start = r.skip(length)
  if (receiver.isSettled(slot)) return
  decodeAndDeliver(
    receiver,
    slot,
    services,
    region,
    key,
    head,
    codec,
    r.bytes,
    start,
    start + length,
    false,
    near,
  )
}

/** Whether a read sees exactly the fresh entries: it accepts no stale entry, and names no tags. */
export function isPlainRead(flags: number, tags: Uint8Array | undefined): boolean {
  return (flags & Flag.allowStale) === 0 && tags === undefined
}

/** Decodes a stored value that the client already has, and passes it on like the answer of a node. */
export function deliverStored(
  receiver: ValueReceiver,
  slot: number,
  services: CallServices,
  region: RegionHandle,
  key: string,
  stored: RawValue | undefined,
): void {
  if (stored === undefined) {
    receiver.receive(slot, undefined)
    return
  }
  const { codec, bytes } = stored
  decodeAndDeliver(receiver, slot, services, region, key, undefined, codec, bytes, 0, bytes.length, false)
}

function decodeAndDeliver(
  receiver: ValueReceiver,
  slot: number,
  services: CallServices,
  region: RegionHandle,
  key: string,
  head: EntryHead | undefined,
  codec: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  ownsBytes: boolean,
  near?: NearRead,
): void {
  const { values } = services
  let value: unknown
  try {
    value = values.decode(codec, bytes, start, end, ownsBytes, region, key)
    near?.store(value, values.plainOf(codec, bytes, start, end), head)
  } catch (error) {
    handleDecodeError(receiver, slot, services, region, key, head, error)
    return
  }
  receiver.receive(slot, head === undefined ? value : makeEntry(head, value, services.wallMs()), head)
}

/** Handles a decoding error: waits for a missing encryption key, reports a schema mismatch, or rejects the read. */
function handleDecodeError(
  receiver: ValueReceiver,
  slot: number,
  services: CallServices,
  region: RegionHandle,
  key: string,
  head: EntryHead | undefined,
  error: unknown,
): void {
  if (error instanceof KeyFetchNeeded) {
    // The node has answered, so later calls need not wait for the key that decrypts the value.
    receiver.leaveOrder?.(slot, undefined)
    error.fetchKeyAndDecode().then(
      (value) =>
        receiver.receive(slot, head === undefined ? value : makeEntry(head, value, services.wallMs())),
      (failure: unknown) => {
        // Decoding is retried only once, so that the read cannot wait for ever.
        if (failure instanceof KeyFetchNeeded) receiver.reject(slot, failure)
        else handleDecodeError(receiver, slot, services, region, key, head, failure)
      },
    )
  } else if (error instanceof ValueMismatch) {
    services.values.countMismatch(region, key, error)
    if (receiver.mismatch === undefined) receiver.receive(slot, undefined)
    else receiver.mismatch(slot, error, head)
  } else {
    receiver.reject(slot, toCacheError(error))
  }
}
