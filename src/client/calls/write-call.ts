/**
 * Writes of one key. Each write has an operation id, allocated when it is first encoded and kept for every retry, so
 * that it takes effect at most once.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import { Opcode, ReadCode } from '../../wire/operations.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { PooledCopy } from '../connection/copy-pool.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import type { Entry } from '../operations/entry.ts'
import type { CallOptions, WriteOptions } from '../options/client-options.ts'
import type { Method } from '../options/methods.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { type CallServices, type Deadline, OneCall } from './call.ts'
import type { Mutation, WriteOutcome } from './mutation.ts'
import { OperationId } from './operation-ids.ts'
import type { Call, Link } from './pending.ts'
import { LargeRead, type ValueReceiver } from './read-call.ts'
import type { RegionCalls } from './region-calls.ts'
import { CURRENT_IS_LARGE } from './shown-entry.ts'
import type { RegionHandle, Target } from './target.ts'

/** The answer to a failed condition does not state the size of a large current value. */
const ASSUMED_CURRENT_BYTES = 4 * 1024 * 1024

/** Makes a call that consists of one write. */
export function write<O extends WriteOptions>(
  calls: RegionCalls,
  method: Method,
  key: string,
  uncheckedOptions: O | undefined,
  createMutation: (options: O | undefined) => Mutation,
): Promise<WriteOutcome> {
  return calls.enter(method, key, uncheckedOptions, (options) => {
    const { core, region } = calls
    return calls.send(
      new WriteCall(core, region, key, createMutation(options), core.deadline(options), method),
      options,
    )
  })
}

/** Sends a write of one key as a step of a call. */
export function sendWrite(
  calls: RegionCalls,
  method: string,
  key: string,
  mutation: Mutation,
  options: CallOptions | undefined,
): Promise<WriteOutcome> {
  const { core, region } = calls
  return calls.send(new WriteCall(core, region, key, mutation, core.deadline(options), method), options)
}

/** A write of one key. The operation determines the type of the outcome. */
export class WriteCall extends OneCall<WriteOutcome> implements Call, ValueReceiver {
  /** Becomes false when the condition has failed and the call only reads the current entry, which changes nothing. */
  isWrite = true
  readonly readKind: number = ReadCode.primary
  readonly slots = 1
  readonly operation: string
  uploadId = -1
  readonly downloadBytes = 0
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #key: string
  readonly #mutation: Mutation
  readonly #timeoutMs: number
  readonly #returnsCurrent: boolean
  #id: OperationId | undefined

  /** @param returnsCurrent whether to read a large current entry when the condition fails */
  constructor(
    services: CallServices,
    region: RegionHandle,
    key: string,
    mutation: Mutation,
    deadline: Deadline,
    operation: string,
    returnsCurrent = true,
  ) {
    super(deadline.deadlineMs, undefined)
    this.operation = operation
    this.#services = services
    this.#region = region
    this.#key = key
    this.#mutation = mutation
    this.#timeoutMs = deadline.timeoutMs
    this.#returnsCurrent = returnsCurrent
  }

  get lane(): 'operations' | 'bulk' {
    return this.#mutation.upload === undefined ? 'operations' : 'bulk'
  }

  /** A write with a signal waits, because it can still be withdrawn until it is sent. */
  get mayBeSentAtOnce(): boolean {
    return this.onSettled === undefined
  }

  get origin(): unknown {
    return this
  }

  override keyOf(): string {
    return this.#key
  }

  get upload(): PooledCopy | undefined {
    return this.#mutation.upload
  }

  enqueue(order: CallOrder): void {
    if (this.#mutation.isLoad) return
    this.pending ??= order.enterWrite(this, 0, this.#region, this.#key, this.#mutation.valueBytes)
  }

  /**
   * Makes this call the next step of `write`, whose place in the call order it takes over. Call it before submitting.
   */
  continueWrite(write: PendingOperation): void {
    this.pending = write
    write.call = this
  }

  override leaveOrder(slot: number, outcome: unknown): void {
    if (this.pending?.hasSteps !== true) super.leaveOrder(slot, outcome)
  }

  mutationOf(): Mutation {
    return this.#mutation
  }

  entriesOf(): readonly StoredEntry[] {
    return this.#mutation.entriesOf(this.#region, this.#key)
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#key)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    this.#id ??= new OperationId(link.ids)
    const uploadId = this.lane === 'bulk' ? this.uploadId : -1
    this.#mutation.encode(w, this.#timeoutMs, target, this.#id, uploadId, link)
  }

  forget(near: NearCaches, _slot: number, answeringStream: NearStream | undefined): void {
    near.onWrite(this.#region, this.#key, answeringStream)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    const outcome = this.#mutation.readResult(status, r, this.#services, this.#region, this.#key)
    this.#finishOperationId()
    // `instanceof` is slow for a CacheError, because it also accepts those of the other package.
    if (outcome instanceof Error) {
      if (outcome instanceof KeyFetchNeeded) settleLater(outcome, this)
      else this.reject(0, outcome)
    } else if (outcome === CURRENT_IS_LARGE && this.#returnsCurrent && !this.settled) this.#readCurrent()
    else this.resolve(outcome)
  }

  /** Receives the current entry after a failed condition. */
  receive(_slot: number, entry: unknown): void {
    this.resolve({ ok: false, current: entry as Entry<unknown> | undefined })
  }

  override resolve(value: WriteOutcome): void {
    this.#releaseValueBuffer()
    super.resolve(value)
  }

  override reject(slot: number, error: CacheError): void {
    if (!this.settled) this.#mutation.onFailure?.(this.#key, error, this.pending)
    this.#finishOperationId()
    this.#releaseValueBuffer()
    super.reject(slot, error)
  }

  #readCurrent(): void {
    this.isWrite = false
    const request = {
      region: this.#region,
      key: this.#key,
      opcode: Opcode.getEntry,
      flags: 0,
      timeoutMs: this.#timeoutMs,
    }
    const read = new LargeRead(this, 0, this.#services, request)
    this.download(ASSUMED_CURRENT_BYTES, () => this.#services.router.submit(read, 0))
  }

  #releaseValueBuffer(): void {
    if (!this.settled) this.#mutation.copy?.release()
  }

  #finishOperationId(): void {
    if (!this.isReadingLateResult) this.#id?.finish()
  }
}

/** Settles a call whose result contains a value that can be decoded only once its encryption key has been fetched. */
function settleLater(pendingValue: KeyFetchNeeded, call: WriteCall): void {
  call.leaveOrder(0, undefined)
  pendingValue.fetchKeyAndDecode().then(
    (outcome) => call.resolve(outcome as WriteOutcome),
    (error: unknown) => call.reject(0, toCacheError(error)),
  )
}
