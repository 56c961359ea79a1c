/** Writes of many keys behind one promise. Each key has its own outcome or error; the call itself never rejects. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { type CallServices, type Deadline, OneCall } from './call.ts'
import type { Mutation, WriteOutcome } from './mutation.ts'
import { OperationId } from './operation-ids.ts'
import type { Call, Link } from './pending.ts'
import type { RegionHandle, Target } from './target.ts'

export class ManyWritesItem {
  readonly key: string
  readonly mutation: Mutation
  outcome: WriteOutcome | CacheError | undefined
  id: OperationId | undefined
  pending: PendingOperation | undefined
  attempts = 0
  /** Whether an attempt was sent and not answered, so that the write may have taken effect. */
  lost = false

  constructor(key: string, mutation: Mutation) {
    this.key = key
    this.mutation = mutation
  }
}

export class ManyWrites extends OneCall<readonly ManyWritesItem[]> implements Call {
  readonly isWrite = true
  readonly readKind = 1
  readonly lane = 'operations'
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #items: readonly ManyWritesItem[]
  readonly #timeoutMs: number
  #unansweredCount: number

  constructor(
    services: CallServices,
    region: RegionHandle,
    items: readonly ManyWritesItem[],
    deadline: Deadline,
  ) {
    super(deadline.deadlineMs, undefined)
    this.#services = services
    this.#region = region
    this.#items = items
    this.#timeoutMs = deadline.timeoutMs
    this.#unansweredCount = items.length
  }

  /** The base class requires a method name for its errors. It is unused here, because the call never rejects. */
  get operation(): string {
    return 'mset'
  }

  get slots(): number {
    return this.#items.length
  }

  submit(): void {
    const { router } = this.#services
    for (let slot = 0; slot < this.#items.length; slot++)
      if (this.#item(slot).outcome === undefined) router.submit(this, slot)
    if (this.#items.length === 0) this.resolve(this.#items)
  }

  enqueue(order: CallOrder, slot: number): void {
    const item = this.#item(slot)
    item.pending = order.enterWrite(this, slot, this.#region, item.key, item.mutation.valueBytes)
  }

  override pendingOf(slot: number): PendingOperation | undefined {
    return this.#item(slot).pending
  }

  mutationOf(slot: number): Mutation {
    return this.#item(slot).mutation
  }

  entriesOf(slot: number): readonly StoredEntry[] {
    const { key, mutation } = this.#item(slot)
    return mutation.entriesOf(this.#region, key)
  }

  locate(slot: number, target: Target): void {
    target.setKey(this.#region, this.#item(slot).key)
  }

  encode(slot: number, w: ByteWriter, target: Target, link: Link): void {
    const item = this.#item(slot)
    item.id ??= new OperationId(link.ids)
    item.mutation.encode(w, this.#timeoutMs, target, item.id, -1, link)
  }

  forget(near: NearCaches, slot: number, answeringStream: NearStream | undefined): void {
    near.onWrite(this.#region, this.#item(slot).key, answeringStream)
  }

  result(slot: number, status: number, r: ByteReader): void {
    const item = this.#item(slot)
    const outcome = item.mutation.readResult(status, r, this.#services, this.#region, item.key)
    if (!(outcome instanceof KeyFetchNeeded)) item.pending?.recordLateAnswer(outcome)
    if (!(outcome instanceof KeyFetchNeeded) || this.isReadingLateResult) {
      this.#settle(item, outcome)
      return
    }
    ;(outcome as KeyFetchNeeded<WriteOutcome>).fetchKeyAndDecode().then(
      (decodedOutcome) => this.#settle(item, decodedOutcome),
      (error: unknown) => this.#settle(item, toCacheError(error)),
    )
  }

  override reject(slot: number, error: CacheError): void {
    const item = this.#item(slot)
    if (item.outcome === undefined && !this.isReadingLateResult)
      item.mutation.onFailure?.(item.key, error, item.pending)
    this.#settle(item, error)
  }

  override isSettled(slot: number): boolean {
    return this.#item(slot).outcome !== undefined
  }

  override nextAttempt(slot: number): number {
    return ++this.#item(slot).attempts
  }

  override lost(slot: number): void {
    this.#item(slot).lost = true
  }

  override wasLost(slot: number): boolean {
    return this.#item(slot).lost
  }

  #settle(item: ManyWritesItem, outcome: WriteOutcome | CacheError): void {
    if (this.isReadingLateResult) return
    item.id?.finish()
    if (item.outcome !== undefined) return
    item.outcome = outcome
    item.pending?.end(outcome)
    item.mutation.copy?.release()
    if (--this.#unansweredCount === 0) this.resolve(this.#items)
  }

  #item(slot: number): ManyWritesItem {
    return this.#items[slot] as ManyWritesItem
  }
}
