/**
 * getAndDelete and getAndTouch: the primary changes the entry and returns the value that it had, in one step.
 *
 * A value over 64 KiB does not fit the answer, which a retry must get again. The client then reads the entry, and changes
 * it only if the value is still the one that it read. Otherwise it begins again.
 */

import { Opcode, ReadCode } from '../../wire/operations.ts'
import { type Answer, IS_LARGE } from '../calls/answer.ts'
import { Mutation } from '../calls/mutation.ts'
import { ReadCall } from '../calls/read-call.ts'
import { WriteCall } from '../calls/write-call.ts'
import { type GetAndTouchOptions, parseTimeoutMs, parseTtlMs } from '../options/client-options.ts'
import type { Entry } from './entry.ts'
import type { RegionCalls } from './many-keys.ts'

type ReturningMethod = 'getAndDelete' | 'getAndTouch'

export async function changeAndReturn(
  calls: RegionCalls,
  method: ReturningMethod,
  key: string,
  given: GetAndTouchOptions | undefined,
): Promise<unknown> {
  const { starter, region, defaults } = calls
  const { core } = starter
  const startMs = core.clock.nowMs()
  /** @param valueVersion undefined: any */
  const change = (valueVersion?: Entry<unknown>['valueVersion']): Promise<unknown> =>
    starter.start(method, key, given, (own) => {
      const mutation = new Mutation(Opcode[method], own, defaults)
      if (own?.ttl !== undefined) mutation.setTtl(parseTtlMs(own.ttl))
      if (valueVersion !== undefined) mutation.setCondition({ valueVersion })
      const budget = core.budget(valueVersion === undefined ? own : left(own))
      return new WriteCall(core, region, key, mutation, budget, method)
    })
  const read = (): Promise<unknown> =>
    starter.start(method, key, given, (own) => {
      const budget = core.budget(left(own))
      return new ReadCall(core, region, key, Opcode.getEntry, ReadCode.primary, 0, budget, undefined)
    })
  const left = (own: GetAndTouchOptions | undefined): { readonly timeout: number } => {
    const timeoutMs = own?.timeout === undefined ? core.settings.timeoutMs : parseTimeoutMs(own.timeout)
    return { timeout: Math.max(1, startMs + timeoutMs - core.clock.nowMs()) }
  }
  for (;;) {
    const outcome = await change()
    if (outcome !== IS_LARGE) return (outcome as Answer).value
    const entry = (await read()) as Entry<unknown> | undefined
    if (entry !== undefined && (await change(entry.valueVersion)) === true) return entry.value
  }
}
