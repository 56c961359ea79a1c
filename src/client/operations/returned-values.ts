/**
 * getAndDelete and getAndTouch: the primary changes the entry and returns the value that it had, in one step.
 *
 * Nodes remember each answer in case the client retries, so answers are limited to values of 64 KiB. For a larger
 * value, the client reads the entry, and then changes it on the condition that the value is still the same. If it is
 * not, the client starts over.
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
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { type GetAndTouchOptions, parseTtlMs } from '../options/client-options.ts'
import { explainTimeout } from '../order/busy-keys.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import { type Entry, type EntryHead, makeEntry } from './entry.ts'

type ReturningMethod = 'getAndDelete' | 'getAndTouch'

/** The outcome when the value is too large to be returned. The node has then changed nothing. */
const TOO_LARGE_TO_RETURN = new Answer(undefined)

export function changeAndReturn(
  calls: RegionCalls,
  method: ReturningMethod,
  key: string,
  uncheckedOptions: GetAndTouchOptions | undefined,
): Promise<unknown> {
  const { core, region, defaults } = calls
  return calls.enterSteps(method, key, uncheckedOptions, async (options) => {
    const endMs = core.deadline(options).deadlineMs
    const remainingDeadline = (): Deadline =>
      core.deadline({ timeout: Math.max(1, Math.min(core.timeoutMs(options), endMs - core.clock.nowMs())) })
    /**
     * Holds this call's position in the key's queue while a large value is read and changed, so that later calls wait.
     */
    let queuePosition: PendingOperation | undefined
    const sendMutation = (deadline: Deadline, entry?: Entry<unknown>): Promise<WriteOutcome> => {
      const mutation = new ReturningMutation(method, options, defaults)
      if (entry !== undefined) mutation.setCondition({ valueVersion: entry.valueVersion })
      const call = new WriteCall(core, region, key, mutation, deadline, method)
      if (queuePosition !== undefined) call.continueWrite(queuePosition)
      mutation.onValueTooLarge = () => {
        if (!call.settled) queuePosition ??= call.pendingOf(0)
        if (queuePosition !== undefined) queuePosition.hasSteps = true
      }
      return calls.send(call, options)
    }
    // The read is in no queue, so the router cannot see that its call has used up the time behind earlier calls.
    const explainFailedRead = (error: CacheError): never => {
      if (error.code !== 'TIMEOUT' || queuePosition === undefined) throw error
      throw explainTimeout(queuePosition) ?? error
    }
    try {
      for (;;) {
        const outcome = await sendMutation(core.deadline(options))
        if (outcome !== TOO_LARGE_TO_RETURN) return (outcome as Answer).value
        const read = new LargeValueRead(
          core,
          region,
          key,
          Opcode.getEntry,
          ReadCode.primary,
          0,
          remainingDeadline(),
          undefined,
        )
        const entry = (await calls.send(read, options).catch(explainFailedRead)) as Entry<unknown> | undefined
        if (entry !== undefined && (await sendMutation(remainingDeadline(), entry)) === true)
          return entry.value
      }
    } finally {
      queuePosition?.end(undefined)
    }
  })
}

/**
 * Reads a large entry. If its value does not match the region's schema, the read still returns the version, because the
 * entry must be changed all the same.
 */
class LargeValueRead extends ReadCall {
  /**
   * This read skips the key's queue. It is part of a write in that queue, and waiting for that write would deadlock.
   */
  override enqueue(): void {}

  mismatch(_slot: number, _error: CacheError, head: EntryHead | undefined): void {
    this.resolve(head && makeEntry(head, undefined, 0))
  }
}

/** Changes an entry and resolves to its value. With a condition, it resolves only to whether the condition held. */
export class ReturningMutation extends Mutation {
  onValueTooLarge: (() => void) | undefined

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
      this.onValueTooLarge?.()
      return TOO_LARGE_TO_RETURN
    }
    const codec = r.uint8()
    const length = r.varint()
    const start = r.skip(length)
    try {
      return new Answer(services.values.decodeOrMiss(codec, r.bytes, start, start + length, region, key))
    } catch (cause) {
      if (cause instanceof KeyFetchNeeded) return cause.map((value) => new Answer(value))
      return new CacheError(
        'OUTCOME_UNKNOWN',
        `the entry was changed, but this client cannot decode its value: ${toCacheError(cause).message}`,
        { cause },
      )
    }
  }
}
