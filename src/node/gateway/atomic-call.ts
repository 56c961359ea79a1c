/** Serves the gRPC call `Atomic` by running its checks and writes as an atomic group of the client. */

import type { CacheClient } from '../../client/cache-client.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Atomic } from '../../client/operations/atomic.ts'
import type { RateLimitResult } from '../../client/rate-limits/rate-limit.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type * as api from '../../wire/services/cache-service.ts'
import {
  conditionOf,
  counterOptions,
  entryOptions,
  rateLimitOptions,
  writeOptions,
} from './request-options.ts'
import { getAndDeleteReply, rateLimitReply, rawValueOf } from './value-message.ts'

/** Makes the reply to one write from its result. */
type ReplyBuilder = (result: unknown) => api.BatchResult

export async function runAtomic(
  client: CacheClient<RawValue>,
  request: api.AtomicRequest,
  call: api.CallContext,
  valueBytesMax: number,
): Promise<api.AtomicReply> {
  const group = client.atomic()
  for (const { key, condition } of request.checks) {
    const expected = conditionOf(condition)
    if (expected === undefined) throw invalidArgument('a check of an atomic group needs a condition')
    group.check(key, expected)
  }
  const replyBuilders = request.writes.map((write) => {
    refusePerWriteOptions(write, client.regionName, request.durability)
    return addWrite(group, write, valueBytesMax)
  })
  const result = await group.execute(writeOptions(request, call))
  if (result.ok)
    return { applied: true, results: replyBuilders.map((buildReply, i) => buildReply(result.results[i])) }
  const { failedCheck, refusedBy } = result
  if (refusedBy === undefined) return { applied: false, failedCheck }
  return { applied: false, refusedBy: { key: refusedBy.key, rateLimit: rateLimitReply(refusedBy) } }
}

/** Adds a write to the group. The casts are safe, because the kind of a write determines the type of its result. */
function addWrite(group: Atomic<RawValue>, write: api.AtomicWrite, valueBytesMax: number): ReplyBuilder {
  const { set, increment, getAndDelete, rateLimit } = write
  if (set) {
    group.set(set.key, rawValueOf(set.value), entryOptions(set))
    return (version) => ({ set: { applied: true, version: version as Version } })
  }
  if (write.delete) {
    group.delete(write.delete.key)
    return (deleted) => ({ delete: { deleted: deleted as boolean } })
  }
  if (increment) {
    group.increment(increment.key, increment.by ?? 1, counterOptions(increment))
    return (value) => ({ increment: { value: value as number } })
  }
  if (getAndDelete) {
    group.getAndDelete(getAndDelete.key)
    return (value) => ({
      getAndDelete: getAndDeleteReply(value as RawValue | undefined, getAndDelete.acceptLz4, valueBytesMax),
    })
  }
  if (rateLimit) {
    group.rateLimit(rateLimit.key, rateLimitOptions(rateLimit))
    return (result) => ({ rateLimit: rateLimitReply(result as RateLimitResult) })
  }
  throw invalidArgument('a write of the atomic group is empty, or unknown to this release')
}

/**
 * A write reuses the message of the standalone call, so it has fields that an atomic group cannot honour. They are
 * refused, because ignoring them would write something that the caller did not ask for.
 */
function refusePerWriteOptions(write: api.AtomicWrite, region: string, durability: api.DurabilityName): void {
  const writeRequest = write.set ?? write.delete ?? write.increment ?? write.getAndDelete ?? write.rateLimit
  if (writeRequest === undefined) return
  if (writeRequest.region !== '' && writeRequest.region !== region)
    throw invalidArgument('an atomic group is in one region: give it in the AtomicRequest')
  if (writeRequest.durability !== 'DURABILITY_DEFAULT' && writeRequest.durability !== durability)
    throw invalidArgument('an atomic group has one durability: give it in the AtomicRequest')
  if (write.set?.condition?.when !== undefined)
    throw invalidArgument('a set of an atomic group has no condition: add a check instead')
}
