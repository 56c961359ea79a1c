/**
 * Writes of one key. Each write has an operation id, allocated when it is first encoded and kept for every retry, so
 * that it takes effect at most once.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { Codec, Flag, Opcode, ReadCode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { LateValue } from '../codecs/late-value.ts'
import type { PooledCopy } from '../connection/copy-pool.ts'
import type { NearCaches } from '../near/near-caches.ts'
import type { NearStream } from '../near/near-stream.ts'
import { type Entry, makeEntry, readEntryHead, readVersion } from '../operations/entry.ts'
import { type Answer, readCount, readFound, readVerdict } from './answer.ts'
import { type CallServices, type Deadline, OneCall } from './call.ts'
import { type Mutation, writeMutation } from './mutation.ts'
import type { OperationIds } from './operation-ids.ts'
import type { Call, Link } from './pending.ts'
import {
  LOADING_VERSION,
  NOT_FOUND_VERSION,
  needVersion,
  REWRITE_VERSION,
  SECURITY_VERSION,
  TELLING_VERSION,
} from './protocol-version.ts'
import { expectStatus, LargeRead, type ValueReceiver } from './read-call.ts'
import type { RegionHandle, Target } from './target.ts'

/** The result of a conditional set. */
export type SetResult<V> =
  | { readonly ok: true; readonly version: Version }
  /**
   * The condition did not hold; `current` is the entry found. A value over 64 KiB is read separately afterwards, so it
   * may be newer than the entry that the condition was checked against, or missing.
   */
  | { readonly ok: false; readonly current: Entry<V> | undefined }

/** The outcome of any write: a version, a count, a boolean or a SetResult. */
export type WriteOutcome = Version | SetResult<unknown> | number | boolean | Answer

/** The value of the entry is too large to be part of the result. */
export const SHOWN_IS_LARGE: unique symbol = Symbol('large')
const CURRENT_IS_LARGE: SetResult<unknown> = { ok: false, current: undefined }

/** A write of one key. The operation determines the type of the outcome. */
export class WriteCall extends OneCall<WriteOutcome> implements Call, ValueReceiver {
  /** False once the write is known to have changed nothing, while the current entry is being read. */
  isWrite = true
  readonly readKind: number = ReadCode.primary
  readonly slots = 1
  readonly operation: string
  readonly lane: 'operations' | 'bulk'
  uploadId = -1
  readonly downloadBytes = 0
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #key: string
  readonly #mutation: Mutation
  readonly #timeoutMs: number
  readonly #showsCurrent: boolean
  #counter = 0
  #ids: OperationIds | undefined

  /** @param showsCurrent whether to read a large current entry when the condition fails */
  constructor(
    services: CallServices,
    region: RegionHandle,
    key: string,
    mutation: Mutation,
    budget: Deadline,
    operation: string,
    showsCurrent = true,
  ) {
    super(budget.deadlineMs, undefined)
    this.operation = operation
    this.#services = services
    this.#region = region
    this.#key = key
    this.#mutation = mutation
    this.#timeoutMs = budget.timeoutMs
    this.#showsCurrent = showsCurrent
    this.lane = mutation.copy === undefined ? 'operations' : 'bulk'
  }

  get origin(): unknown {
    return this
  }

  override keyOf(): string {
    return this.#key
  }

  get upload(): PooledCopy | undefined {
    return this.#mutation.copy
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#key)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    needVersion(versionOf(this.#mutation), link)
    if (this.#ids === undefined) {
      this.#counter = link.ids.next()
      this.#ids = link.ids
    }
    const session = this.#ids === link.ids ? undefined : this.#ids.session
    const uploadId = this.lane === 'bulk' ? this.uploadId : -1
    writeMutation(w, this.#mutation, this.#timeoutMs, target, this.#counter, session, uploadId, link)
  }

  forget(near: NearCaches, _slot: number, by: NearStream | undefined): void {
    near.wrote(this.#region, this.#key, by)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    const outcome = readOutcome(this.#mutation, status, r, this.#services, this.#region, this.#key)
    this.#finish()
    if (outcome instanceof LateValue) settleLater(outcome, this)
    else if (outcome instanceof CacheError) super.reject(0, outcome)
    else if (outcome === CURRENT_IS_LARGE && this.#showsCurrent && !this.settled) this.#readCurrent()
    else this.resolve(outcome)
  }

  /** Receives the current entry after a failed condition. */
  receive(_slot: number, entry: unknown): void {
    this.resolve({ ok: false, current: entry as Entry<unknown> | undefined })
  }

  override resolve(value: WriteOutcome): void {
    this.#release()
    super.resolve(value)
  }

  override reject(slot: number, error: CacheError): void {
    this.#finish()
    this.#release()
    super.reject(slot, error)
  }

  downloaded(): void {}

  #readCurrent(): void {
    this.isWrite = false
    const flags = ReadCode.primary << 2
    const read = new LargeRead(this, 0, this.#services, this.#region, this.#key, Opcode.getEntry, flags, {
      deadlineMs: this.deadlineMs,
      timeoutMs: this.#timeoutMs,
      readKind: ReadCode.primary,
      link: undefined,
    })
    this.#services.router.submit(read, 0)
  }

  #release(): void {
    if (!this.settled) this.#mutation.copy?.release()
  }

  #finish(): void {
    if (!this.isLate) this.#ids?.finish(this.#counter)
  }
}

/** Settles a call whose result shows a value that can't be decoded yet. */
function settleLater(late: LateValue, call: WriteCall): void {
  late.later().then(
    (outcome) => call.resolve(outcome as WriteOutcome),
    (error: unknown) => call.reject(0, toCacheError(error)),
  )
}

/** The protocol version that a node needs to know the write; 0: any. */
export function versionOf({ opcode, flags, isReserved, codec }: Mutation): number {
  if (codec === Codec.none) return NOT_FOUND_VERSION
  if (opcode === Opcode.rewrite) return REWRITE_VERSION
  if (isReserved) return SECURITY_VERSION
  if (opcode >= Opcode.getAndDelete) return TELLING_VERSION
  const needsLoading = opcode === Opcode.fill || (opcode === Opcode.delete && (flags & Flag.stale) !== 0)
  return needsLoading ? LOADING_VERSION : 0
}

/**
 * Reads the payload of a write's result. Returns an error when the current entry cannot be decoded.
 * @throws CacheError PROTOCOL_ERROR when the payload is malformed.
 */
export function readOutcome(
  mutation: Mutation,
  status: number,
  r: ByteReader,
  services: CallServices,
  region: RegionHandle,
  key: string,
): WriteOutcome | CacheError {
  switch (mutation.opcode) {
    case Opcode.fill:
      // Whoever loaded the entry no longer had the lease to store it.
      if (status === Status.absent && mutation.token > 0) return false
      return readStored(mutation, status, r, services, region, key)
    case Opcode.set:
      return readStored(mutation, status, r, services, region, key)
    case Opcode.increment:
      expectStatus(status, Status.ok)
      return r.float64()
    case Opcode.delete:
      expectStatus(status, Status.ok, Status.absent, Status.conditionFailed)
      if (status === Status.conditionFailed) readCurrent(r, undefined, region, key)
      return status === Status.ok
    case Opcode.getAndDelete:
    case Opcode.getAndTouch:
      return readFound(mutation, status, r, services, region, key)
    case Opcode.count:
      return readCount(status, r)
    case Opcode.rateLimit:
      return readVerdict(mutation, status, r, services.wallMs())
    default:
      expectStatus(status, Status.ok, Status.absent)
      return status === Status.ok
  }
}

function readStored(
  mutation: Mutation,
  status: number,
  r: ByteReader,
  services: CallServices,
  region: RegionHandle,
  key: string,
): WriteOutcome | CacheError {
  const conditional = (mutation.flags & Flag.condition) !== 0
  if (status === Status.conditionFailed && conditional) return readCurrent(r, services, region, key)
  expectStatus(status, Status.ok)
  const version = readVersion(r)
  return conditional ? { ok: true, version } : version
}

/** Reads the current entry after a failed condition; without `services`, skips it. */
function readCurrent(
  r: ByteReader,
  services: CallServices | undefined,
  region: RegionHandle,
  key: string,
): SetResult<unknown> | CacheError {
  try {
    const current = readShownEntry(r, services, region, key)
    return current === SHOWN_IS_LARGE ? CURRENT_IS_LARGE : { ok: false, current }
  } catch (error) {
    if (error instanceof LateValue)
      return (error as LateValue<Entry<unknown>>).map((current) => ({ ok: false, current }))
    const failure = toCacheError(error)
    if (failure.code === 'PROTOCOL_ERROR') throw failure
    return failure
  }
}

/**
 * Reads an entry that a result shows beside its status; without `services`, skips it.
 * @throws CacheError PROTOCOL_ERROR if it is malformed, others if its value can't be decoded: then it was read
 */
export function readShownEntry(
  r: ByteReader,
  services: CallServices | undefined,
  region: RegionHandle,
  key: string,
): Entry<unknown> | typeof SHOWN_IS_LARGE | undefined {
  const presence = r.uint8()
  if (presence === 0) return undefined
  if (presence > 2) throw new CacheError('PROTOCOL_ERROR', `a result shows an entry as ${presence}`)
  const head = readEntryHead(r)
  const codec = r.uint8()
  if (presence === 2) return SHOWN_IS_LARGE
  const length = r.varint()
  const start = r.skip(length)
  if (services === undefined) return undefined
  const entryOf = (value: unknown): Entry<unknown> => makeEntry(head, value, services.wallMs())
  try {
    return entryOf(services.values.decode(codec, r.bytes, start, start + length, false, region, key))
  } catch (error) {
    if (error instanceof LateValue) throw error.map(entryOf)
    throw error
  }
}
