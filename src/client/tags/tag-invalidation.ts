/**
 * Implements `cache.invalidateTags`. Calls in the same event-loop turn are batched into shared requests, and a long
 * list of tags is split over several requests.
 */

import { invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { Flag, INVALIDATED_TAGS_MAX, Opcode, TAGS_MAX, TTL_MS_MAX } from '../../wire/operations.ts'
import { checkTag, listOfTags } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { forEachPartitionPaced, type Pacing } from '../operations/whole-region.ts'
import { type CallOptions, parseTtlMs } from '../options/client-options.ts'
import type { InvalidateTagsOptions } from '../options/methods.ts'
import { removeOrRepeat } from '../removals/failed-removals.ts'
import { invalidateAfterWrites } from '../searches/earlier-writes.ts'
import { search } from '../searches/search.ts'
import { sendsToOtherSites } from '../sites/site-call.ts'
import { announceAndInvalidate } from './announced-tags.ts'
import { InvalidationStamps } from './given-stamps.ts'
import { describeInvalidations, encodeInvalidation, portionsOf } from './invalidation-requests.ts'

/**
 * Paces the fallback that sends INVALIDATE to each partition. Each request logs a small record, and more requests at
 * once would keep a node so busy that other calls wait.
 */
const FALLBACK_PACING: Pacing = {
  partitions: 8,
  groupsByReplicas: true,
  pauseMsMax: 2,
  targetDurationMs: 700,
}

/** Invalidates the tags. Once the promise has resolved, no read sees an older entry that carries one of them. */
export async function invalidateTags(
  calls: RegionCalls,
  tags: string | readonly string[],
  options: InvalidateTagsOptions | undefined,
): Promise<void> {
  const uniqueTags = new Set(listOfTags(tags))
  if (uniqueTags.size === 0) return
  for (const tag of uniqueTags) checkTag(tag)
  const staleMs = staleMsOf(options)
  const removals = uniqueTags.values().map((name) => ({ kind: 'tag', name, staleMs }) as const)
  await removeOrRepeat(calls, 'invalidateTags', removals, options, () =>
    invalidateChecked(calls, uniqueTags, staleMs, options),
  )
}

async function invalidateChecked(
  calls: RegionCalls,
  uniqueTags: ReadonlySet<string>,
  staleMs: number,
  options: CallOptions | undefined,
): Promise<void> {
  const { core, region } = calls
  const list = [...uniqueTags]
  // A batch is sent at the end of the turn, behind later writes. With few partitions, it saves too little to justify
  // that.
  const shouldSendNow =
    options?.signal !== undefined ||
    list.length > TAGS_MAX ||
    region.group(core.router.topology).partitionCount <= FALLBACK_PACING.partitions
  await invalidateAfterWrites(
    calls,
    { tags: uniqueTags, leavesStale: staleMs === TTL_MS_MAX },
    options,
    async () => {
      core.near?.dropTags(region, list)
      const invalidationStamps = await (shouldSendNow ? sendNow : sendBatched)(calls, list, staleMs, options)
      core.near?.dropTags(region, list)
      return invalidationStamps
    },
  )
}

/**
 * The invalidations to send at the end of this event-loop turn. Calls that differ only in their tags share an entry.
 */
function pendingBatches(): Map<
  string,
  { readonly tags: Set<string>; readonly done: Promise<InvalidationStamps | undefined> }
> {
  return new Map()
}

/**
 * Sends the tags at the end of this event-loop turn, together with those of other calls with the same region and
 * options.
 */
async function sendBatched(
  calls: RegionCalls,
  tags: readonly string[],
  staleMs: number,
  options: CallOptions | undefined,
): Promise<InvalidationStamps | undefined> {
  const { core } = calls
  const batchKey = `${staleMs} ${core.deadline(options).timeoutMs} ${calls.region.name}`
  const batches = core.features.get(pendingBatches)
  let batch = batches.get(batchKey)
  if (batch === undefined) {
    const batchTags = new Set<string>()
    const done = new Promise<void>((resolve) => core.scheduler.endOfTurn(resolve)).then(() => {
      batches.delete(batchKey)
      return sendNow(calls, [...batchTags], staleMs, options)
    })
    batch = { tags: batchTags, done }
    batches.set(batchKey, batch)
  }
  for (const tag of tags) batch.tags.add(tag)
  try {
    return await batch.done
  } catch (error) {
    // The refused tag may belong to another call, so this call tries again with only its own tags.
    if (toCacheError(error).code !== 'PERMISSION_DENIED' || batch.tags.size === tags.length) throw error
    return sendNow(calls, tags, staleMs, options)
  }
}

/**
 * Sends the invalidation now. Returns the nodes' invalidation stamps (Lamport timestamps), or undefined if any is
 * missing.
 */
async function sendNow(
  calls: RegionCalls,
  tags: readonly string[],
  staleMs: number,
  options: CallOptions | undefined,
): Promise<InvalidationStamps | undefined> {
  const invalidationStamps = new InvalidationStamps()
  const onStamp = invalidationStamps.add
  const operation = {
    method: 'invalidateTags',
    opcode: Opcode.invalidateTags,
    flags: Flag.tags,
    onStamp,
  } as const
  for (const portion of portionsOf(tags, INVALIDATED_TAGS_MAX)) {
    if (sendsToOtherSites(calls) && (await announceAndInvalidate(calls, portion, staleMs, options, onStamp)))
      continue
    const found = await search(calls, { ...operation, rest: encodeInvalidation(portion, staleMs) }, options)
    if (found !== undefined) continue
    onStamp(0, [], [])
    await sendToEachPartition(calls, portion, staleMs, options)
  }
  return invalidationStamps.areKnown ? invalidationStamps : undefined
}

/**
 * The fallback if nodes refuse the request for many partitions. That happens if the region is replicated to other
 * sites and this client does not know that yet.
 */
async function sendToEachPartition(
  calls: RegionCalls,
  tags: readonly string[],
  staleMs: number,
  options: CallOptions | undefined,
): Promise<void> {
  for (const request of describeInvalidations(calls.region, tags, staleMs)) {
    const partitions = calls.region.partitions(calls.core.router.topology)
    await forEachPartitionPaced(calls, partitions, FALLBACK_PACING, (at) =>
      calls.request({ ...request, at }, options),
    )
  }
}

/** The longest time for which invalidated entries stay available as stale entries. With 0 they are removed at once. */
function staleMsOf(options: InvalidateTagsOptions | undefined): number {
  const mode: unknown = options?.mode ?? 'delete'
  const expireAfter = options?.expireAfter
  if (mode !== 'delete' && mode !== 'stale')
    throw invalidArgument(`mode is ${String(mode)}; give 'delete' or 'stale'`)
  if (mode === 'delete') {
    if (expireAfter === undefined) return 0
    throw invalidArgument("expireAfter needs mode: 'stale'")
  }
  return expireAfter === undefined ? TTL_MS_MAX : parseTtlMs(expireAfter) || TTL_MS_MAX
}
