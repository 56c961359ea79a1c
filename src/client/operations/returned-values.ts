/**
 * getAndDelete and getAndTouch: the primary changes the entry and returns the value that it had, in one step.
 *
 * A value over 64 KiB does not fit the answer, which a retry must get again. The client then reads the entry, and changes
 * it only if the value is still the one that it read. Otherwise it begins again.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { Flag, Opcode, ReadCode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import { Answer, Mutation, type WriteDefaults, type WriteOutcome } from '../calls/mutation.ts'
import { expectStatus, ReadCall } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import { LateValue } from '../codecs/late-value.ts'
import { type GetAndTouchOptions, parseTtlMs } from '../options/client-options.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import { type Entry, type EntryHead, makeEntry } from './entry.ts'

type ReturningMethod = 'getAndDelete' | 'getAndTouch'

/** The value is too large to be returned with its change: nothing was changed. */
const IS_LARGE = new Answer(undefined)

export function changeAndReturn(
  calls: RegionCalls,
  method: ReturningMethod,
  key: string,
  given: GetAndTouchOptions | undefined,
): Promise<unknown> {
  const { core, region, defaults } = calls
  return calls.enterSteps(method, key, given, async (options) => {
    const endMs = core.deadline(options).deadlineMs
    const left = (): Deadline =>
      core.deadline({ timeout: Math.max(1, Math.min(core.timeoutMs(options), endMs - core.clock.nowMs())) })
    /** The place of the call in the order, once it needs further steps. Later calls on the key wait for them. */
    let kept: PendingOperation | undefined
    const change = (deadline: Deadline, entry?: Entry<unknown>): Promise<WriteOutcome> => {
      const mutation = new ReturningMutation(method, options, defaults)
      if (entry !== undefined) mutation.setCondition({ valueVersion: entry.valueVersion })
      const call = new WriteCall(core, region, key, mutation, deadline, method)
      if (kept !== undefined) call.continues(kept)
      mutation.onLarge = () => {
        if (!call.settled) kept ??= call.pendingOf(0)
        if (kept !== undefined) kept.hasSteps = true
      }
      return calls.send(call, options)
    }
    try {
      for (;;) {
        const outcome = await change(core.deadline(options))
        if (outcome !== IS_LARGE) return (outcome as Answer).value
        const read = new LargeValueRead(
          core,
          region,
          key,
          Opcode.getEntry,
          ReadCode.primary,
          0,
          left(),
          undefined,
        )
        const entry = (await calls.send(read, options)) as Entry<unknown> | undefined
        if (entry !== undefined && (await change(left(), entry)) === true) return entry.value
      }
    } finally {
      kept?.end(undefined)
    }
  })
}

/** An entry whose value does not fit its region is changed all the same, so its version is needed. */
class LargeValueRead extends ReadCall {
  /** The write that it belongs to has the place in the order. */
  override enqueue(): void {}

  mismatch(_slot: number, _error: CacheError, head: EntryHead | undefined): void {
    this.resolve(head && makeEntry(head, undefined, 0))
  }
}

/** With a condition, its outcome is whether that held. */
export class ReturningMutation extends Mutation {
  onLarge: (() => void) | undefined

  constructor(method: ReturningMethod, options: GetAndTouchOptions | undefined, defaults: WriteDefaults) {
    super(Opcode[method], options, defaults)
    if (options?.ttl !== undefined) this.setTtl(parseTtlMs(options.ttl))
  }

  override readResult(
    status: number,
    r: ByteReader,
    services: CallServices,
    region: RegionHandle,
    key: string,
  ): WriteOutcome | CacheError {
    if (this.flags & Flag.condition) {
      expectStatus(status, Status.ok, Status.conditionFailed)
      return status === Status.ok
    }
    expectStatus(status, Status.ok, Status.absent, Status.large)
    if (status === Status.absent) return new Answer(undefined)
    if (status === Status.large) {
      r.varint()
      this.onLarge?.()
      return IS_LARGE
    }
    const codec = r.uint8()
    const length = r.varint()
    const start = r.skip(length)
    try {
      return new Answer(services.values.decodeOrMiss(codec, r.bytes, start, start + length, region, key))
    } catch (cause) {
      if (cause instanceof LateValue) return cause.map((value) => new Answer(value))
      return new CacheError(
        'OUTCOME_UNKNOWN',
        `the entry was changed, but this client cannot decode its value: ${toCacheError(cause).message}`,
        { cause },
      )
    }
  }
}
