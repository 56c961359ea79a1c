/**
 * Atomic groups: checks and writes on keys of one partition. Either all writes of a group apply, or none does. Keys
 * that share a hash tag, the part between `{` and `}`, share a partition: `{cart:7}:items`, `{cart:7}:total`.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument, quoteKey, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import { ATOMIC_MEMBERS_MAX, type AtomicCheck, writeAtomicCheck } from '../../wire/atomic.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import {
  Flag,
  Opcode,
  ReadCode,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type CallServices, OneCall } from '../calls/call.ts'
import { withStackAbove } from '../calls/call-error.ts'
import { Answer, conditionEpochToSend, type Mutation, type WriteDefaults } from '../calls/mutation.ts'
import { OperationId } from '../calls/operation-ids.ts'
import type { Call, Link } from '../calls/pending.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { durabilityFor, replicationOf } from '../calls/replication.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import {
  type CountOptions,
  durabilityCode,
  type GetAndTouchOptions,
  type IncrementOptions,
  type SetOptions,
  type VersionCondition,
  type WriteOptions,
} from '../options/client-options.ts'
import type { Method, RateLimitOptions } from '../options/methods.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { RateLimitMutation, type RateLimitResult } from '../rate-limits/rate-limit.ts'
import { type Count, CountMutation, IncrementMutation } from './counters.ts'
import { DeleteMutation } from './delete.ts'
import { ReturningMutation } from './returned-values.ts'
import { checkSize, setMutation } from './set.ts'

/** Largest encoded group, in bytes. A group is sent in one frame. */
const GROUP_BYTES_MAX = 512 * 1024

/**
 * What a check requires of a key. `value` compares stored bytes, so it matches only values written with the same
 * serializer and compression, and never encrypted ones.
 */
export type AtomicExpectation<V> = 'absent' | 'present' | VersionCondition | { readonly value: V }

export type AtomicResult<R = Version | boolean | number> =
  /**
   * All writes were applied. One result per write, in order: the version for a set, whether the key existed for a
   * delete, the new value for an increment, the `Count` for `count`, the value for `getAndDelete` and `getAndTouch`,
   * the `RateLimitResult` for `rateLimit`.
   */
  | { readonly ok: true; readonly results: readonly R[] }
  /**
   * Nothing was changed. `failedCheck` is the index of the first check that failed, or −1 if a rate limit refused the
   * group. In that case `refusedBy` names the limit, which has counted the refusal.
   */
  | { readonly ok: false; readonly failedCheck: number; readonly refusedBy?: RefusedBy }

/** The answer of the rate limit that refused an atomic group. */
export interface RefusedBy extends RateLimitResult {
  readonly key: string
}

interface Check {
  readonly key: string
  readonly check: AtomicCheck & { readonly clusterId?: string | undefined }
}

interface Write {
  readonly key: string
  readonly mutation: Mutation
}

/** Builds an atomic group, which `execute` sends. `R` is the type of the results of its writes. */
export class Atomic<V = unknown, R = Version | boolean | number> {
  readonly #calls: RegionCalls
  readonly #defaults: WriteDefaults
  readonly #checks: Check[] = []
  readonly #writes: Write[] = []

  constructor(calls: RegionCalls) {
    this.#calls = calls
    this.#defaults = { ...calls.defaults, durability: 0 }
  }

  /** Applies the group only if the key is as expected. @throws CacheError INVALID_ARGUMENT, SERIALIZATION. */
  check(key: string, expected: AtomicExpectation<V>): this {
    return this.#withErrorContext('atomic.check', key, () =>
      this.#checks.push({ key, check: this.#checkOf(expected) }),
    )
  }

  /** @throws CacheError INVALID_ARGUMENT, SERIALIZATION, VALUE_TOO_LARGE. */
  set(
    key: string,
    value: V,
    options?: Pick<SetOptions, 'ttl' | 'tags' | 'accessControl' | 'encryption'>,
  ): this {
    // Remove `grace`, for which nodes would refuse the whole frame. The options check has already warned about it.
    return this.#addWrite<SetOptions>(
      'atomic.set',
      key,
      options,
      ({ grace: _grace, ...checkedOptions } = {}) => {
        const { core, region } = this.#calls
        const services = { values: core.values, valueBytesMax: INLINE_VALUE_BYTES_MAX }
        return setMutation(services, region, key, value, checkedOptions, this.#defaults)
      },
    )
  }

  delete(key: string): this
  delete(key: string, surplus?: unknown): this {
    refuseSurplus('atomic.delete', key, surplus)
    this.#writes.push({ key, mutation: new DeleteMutation(undefined, this.#defaults) })
    return this
  }

  /** Deletes the entry and returns its value. The group fails with VALUE_TOO_LARGE if that takes more than 64 KiB. */
  getAndDelete(key: string): Atomic<V, R | V | undefined>
  getAndDelete(key: string, surplus?: unknown): Atomic<V, R | V | undefined> {
    refuseSurplus('atomic.getAndDelete', key, surplus)
    this.#writes.push({ key, mutation: new ReturningMutation('getAndDelete', undefined, this.#defaults) })
    return this as Atomic<V, R | V | undefined>
  }

  /** Changes the time to live and returns the value, like `Cache.getAndTouch`. @throws CacheError INVALID_ARGUMENT. */
  getAndTouch(key: string, options?: Pick<GetAndTouchOptions, 'ttl'>): Atomic<V, R | V | undefined> {
    return this.#addWrite(
      'atomic.getAndTouch',
      key,
      options,
      (checkedOptions) => new ReturningMutation('getAndTouch', checkedOptions, this.#defaults),
    ) as Atomic<V, R | V | undefined>
  }

  /** Changes a counter, like `Cache.count`. @throws CacheError INVALID_ARGUMENT. */
  count(
    key: string,
    by = 1,
    options?: Omit<CountOptions, keyof WriteOptions>,
  ): Atomic<V, R | Count | undefined> {
    return this.#addWrite(
      'atomic.count',
      key,
      options,
      (checkedOptions) => new CountMutation(by, checkedOptions, this.#defaults),
    ) as Atomic<V, R | Count | undefined>
  }

  /**
   * Applies a rate limit, like `Cache.rateLimit`. If it refuses the call, the group has no effect, and other rate
   * limits in the group are not consumed.
   * @throws CacheError INVALID_ARGUMENT.
   */
  rateLimit(
    key: string,
    options: Omit<RateLimitOptions, keyof WriteOptions | 'whenUnavailable'>,
  ): Atomic<V, R | RateLimitResult> {
    return this.#addWrite(
      'atomic.rateLimit',
      key,
      options,
      (checkedOptions) => new RateLimitMutation(checkedOptions, this.#defaults),
    ) as Atomic<V, R | RateLimitResult>
  }

  /** @throws CacheError INVALID_ARGUMENT. */
  increment(key: string, by = 1, options?: Pick<IncrementOptions, 'initial' | 'ttl'>): this {
    return this.#addWrite(
      'atomic.increment',
      key,
      options,
      (checkedOptions) => new IncrementMutation(by, checkedOptions, this.#defaults),
    )
  }

  /**
   * Sends the group. Rejects with INVALID_ARGUMENT when the keys are in different partitions. An empty group succeeds
   * without a request.
   */
  execute(options?: WriteOptions): Promise<AtomicResult<R>> {
    const calls = this.#calls
    return calls.enter('atomic.execute', undefined, options, (checkedOptions) =>
      this.#checks.length === 0 && this.#writes.length === 0
        ? Promise.resolve<AtomicResult<unknown>>({ ok: true, results: [] })
        : calls.send(new AtomicCall(calls, this.#checks, this.#writes, checkedOptions), checkedOptions),
    ) as Promise<AtomicResult<R>>
  }

  #addWrite<O extends object>(
    method: Method,
    key: string,
    uncheckedOptions: O | undefined,
    createMutation: (options: O | undefined) => Mutation,
  ): this {
    return this.#withErrorContext(method, key, () => {
      const mutation = createMutation(this.#calls.core.options.check(method, uncheckedOptions))
      // A single write has no durability of its own, because the options of `execute` apply to the whole group.
      mutation.flags &= ~Flag.durability
      mutation.replication = 0
      this.#writes.push({ key, mutation })
    })
  }

  #withErrorContext(method: Method | 'atomic.check', key: string, add: () => void): this {
    try {
      add()
    } catch (error) {
      throw withStackAbove(this.#calls.failure(error, method, key), this.#withErrorContext)
    }
    return this
  }

  #checkOf(expected: AtomicExpectation<V>): Check['check'] {
    if (expected === 'absent' || expected === 'present') return { kind: expected }
    if (typeof expected === 'object' && expected !== null) {
      if (
        ('version' in expected && expected.version !== undefined) ||
        ('valueVersion' in expected && expected.valueVersion !== undefined)
      ) {
        const conditionParser = new DeleteMutation(undefined, this.#defaults)
        conditionParser.setCondition(expected)
        const {
          conditionEpoch: partitionEpoch,
          conditionSequence: sequence,
          conditionCluster,
        } = conditionParser
        return { kind: 'version', partitionEpoch, sequence, clusterId: conditionCluster }
      }
      if ('value' in expected) {
        refuseUnknown(expected, ['value'], 'a condition')
        const { values } = this.#calls.core
        values.encodeToCompare(this.#calls.region, expected.value)
        checkSize(values, INLINE_VALUE_BYTES_MAX)
        const value = Uint8Array.from(values.bytes.subarray(values.start, values.end))
        return { kind: 'value', codec: values.codec, value }
      }
    }
    throw invalidArgument("a check expects 'absent', 'present', { version }, { valueVersion } or { value }")
  }
}

class AtomicCall extends OneCall<AtomicResult<unknown>> implements Call {
  readonly isWrite = true
  readonly readKind = ReadCode.primary
  readonly lane = 'operations'
  readonly slots = 1
  readonly operation = 'atomic.execute'
  readonly #services: CallServices
  readonly #region: RegionHandle
  readonly #checks: readonly Check[]
  readonly #writes: readonly Write[]
  readonly #durability: number
  readonly #replication: number
  readonly #timeoutMs: number
  readonly #memberTarget: Target
  #id: OperationId | undefined

  constructor(
    { core, region, defaults }: RegionCalls,
    checks: readonly Check[],
    writes: readonly Write[],
    options: WriteOptions | undefined,
  ) {
    const deadline = core.deadline(options)
    super(deadline.deadlineMs, undefined)
    this.#services = core
    this.#region = region
    // Copy the lists, because the application may keep adding to its group while this call is in flight.
    this.#checks = [...checks]
    this.#writes = [...writes]
    this.#durability =
      options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    this.#replication = replicationOf(options)
    this.#timeoutMs = deadline.timeoutMs
    this.#memberTarget = new Target(core.router.topology)
  }

  enqueue(order: CallOrder): void {
    const [first = '', ...others] = new Set([...this.#checks, ...this.#writes].map(({ key }) => key))
    const bytes = this.#writes.reduce((sum, { mutation }) => sum + mutation.valueBytes, 0)
    const otherKeys = others.filter((key) => typeof key === 'string')
    this.pending = order.enterWrite(this, 0, this.#region, first, bytes, otherKeys)
  }

  entriesOf(): readonly StoredEntry[] {
    return this.#writes.flatMap(({ key, mutation }, member) =>
      mutation.entriesOf(this.#region, key).map((entry) => ({ ...entry, member })),
    )
  }

  locate(_slot: number, target: Target): void {
    const members = [...this.#checks, ...this.#writes]
    // `execute` does not send an empty group.
    const first = members[0] as Check | Write
    if (members.length > ATOMIC_MEMBERS_MAX) {
      throw invalidArgument(`an atomic group holds at most ${ATOMIC_MEMBERS_MAX} checks and writes`)
    }
    this.#memberTarget.topology = target.topology
    target.setKey(this.#region, first.key)
    for (const { key } of members) {
      this.#memberTarget.setKey(this.#region, key)
      if (this.#memberTarget.partition === target.partition) continue
      throw new CacheError(
        'INVALID_ARGUMENT',
        `the keys ${quoteKey(first.key)} and ${quoteKey(key)} are in different partitions: give the keys of an atomic group a common part in braces, such as '{group}:a' and '{group}:b'`,
        { key },
      )
    }
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    const start = w.length
    this.#id ??= new OperationId(link.ids)
    const session = this.#id.sessionFor(link.ids)
    const durability = durabilityFor(this.#replication, this.#durability, target)
    const flags = (durability << 2) | (session === undefined ? 0 : Flag.session)
    writeOperationStart(w, Opcode.atomic, flags, this.#timeoutMs)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    writeOperationId(w, this.#id.counter, session)
    w.varint(this.#checks.length + this.#writes.length)
    const memberTarget = this.#memberTarget
    for (const { key, check } of this.#checks) {
      memberTarget.setKey(this.#region, key)
      const checkToSend =
        check.kind === 'version'
          ? {
              ...check,
              partitionEpoch: conditionEpochToSend(check.partitionEpoch, check.clusterId, target),
            }
          : check
      writeAtomicCheck(
        w,
        memberTarget.regionId,
        memberTarget.partitionEpoch,
        memberTarget.key,
        0,
        memberTarget.keyEnd,
        checkToSend,
      )
    }
    for (const { key, mutation } of this.#writes) {
      memberTarget.setKey(this.#region, key)
      mutation.encode(w, 0, memberTarget, undefined, -1, link)
    }
    if (w.length - start > GROUP_BYTES_MAX) {
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `an atomic group may take at most ${GROUP_BYTES_MAX} bytes: split it`,
      )
    }
  }

  forget(near: NearCaches, _slot: number, stream: NearStream | undefined): void {
    for (const { key } of this.#writes) near.onWrite(this.#region, key, stream)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    if (status === Status.conditionFailed) {
      this.#finish({ ok: false, failedCheck: r.varint() })
      return
    }
    expectStatus(status, Status.ok)
    const count = r.varint()
    if (count === 0 && this.#writes.length > 0) {
      this.#finish({ ok: false, failedCheck: -1, refusedBy: this.#readRefusal(r) })
      return
    }
    if (count !== this.#writes.length)
      throw new CacheError('PROTOCOL_ERROR', 'an atomic result has a wrong count')
    const results: unknown[] = []
    let failure: CacheError | undefined
    const pendingDecryptions: Promise<void>[] = []
    for (const [i, { key, mutation }] of this.#writes.entries()) {
      const outcome = mutation.readResult(r.uint8(), r, this.#services, this.#region, key)
      if (outcome instanceof KeyFetchNeeded)
        pendingDecryptions.push(
          (outcome as KeyFetchNeeded<Answer>).fetchKeyAndDecode().then(({ value }) => {
            results[i] = value
          }),
        )
      else if (outcome instanceof CacheError) failure = outcome
      results.push(outcome instanceof Answer ? outcome.value : outcome)
    }
    const succeed = (): void => this.#finish({ ok: true, results })
    if (failure === undefined && pendingDecryptions.length > 0)
      Promise.all(pendingDecryptions).then(succeed, (error: unknown) => this.reject(0, toCacheError(error)))
    else if (failure === undefined) succeed()
    else if (!this.isReadingLateResult) this.reject(0, failure)
  }

  #readRefusal(r: ByteReader): RefusedBy {
    const write = this.#writes[r.varint()]
    if (!(write?.mutation instanceof RateLimitMutation))
      throw new CacheError('PROTOCOL_ERROR', 'an atomic group was refused by a write that is no rate limit')
    const { value } = write.mutation.readResult(Status.ok, r, this.#services)
    return { key: write.key, ...(value as RateLimitResult) }
  }

  override reject(slot: number, error: CacheError): void {
    this.#id?.finish()
    super.reject(slot, error)
  }

  #finish(result: AtomicResult<unknown>): void {
    if (!this.isReadingLateResult) this.#id?.finish()
    this.resolve(result)
  }
}

/** Refuses a second key, a condition or a mode, because a deletion that ignored them would do something else. */
function refuseSurplus(method: string, key: string, surplus: unknown): void {
  // The `forEach` of a set passes each key twice.
  if (surplus === key) return
  const { when, mode } = Object(surplus)
  if (typeof surplus === 'string' || when !== undefined || mode === 'stale')
    throw invalidArgument(
      `${method} takes one key and no options: call it once for each key, and use check() for a condition`,
    )
}
