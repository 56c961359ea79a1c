/**
 * The requests that repeat removals. None of them has a place in the call order, because the calls that wait for a
 * repeat are already there. Removals of many keys are repeated for one partition at a time, so that a partition that
 * stays unavailable holds up no calls to the others.
 */

import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import { GlobIndex } from '../../kernel/glob/glob-index.ts'
import { DurabilityCode, Flag, INVALIDATED_TAGS_MAX, Opcode, ReadCode } from '../../wire/operations.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import { describeClear } from '../operations/clear-request.ts'
import { DeleteMutation } from '../operations/delete.ts'
import { literalStart } from '../searches/literal-start.ts'
import { createPageFetcher, encodePattern, SCAN_BUCKETS } from '../searches/scan.ts'
import { allAnswers, search } from '../searches/search.ts'
import { sendsToOtherSites } from '../sites/site-call.ts'
import { describeInvalidations, encodeInvalidation, portionsOf } from '../tags/invalidation-requests.ts'
import type { Removal } from './removal.ts'

/** A repeat that fails with one of these codes would fail again. */
const REFUSAL_CODES: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'UNSUPPORTED',
  'PERMISSION_DENIED',
])
const PAGE_BYTES = 16 * 1024
/** The most keys of a pattern that one partition deletes at a time. */
const DELETES_MAX = 32

/** A delete that skips its key's queue. */
export class RepeatedDelete extends WriteCall {
  override enqueue(): void {}
}

export function isRefusal(error: unknown): boolean {
  return error instanceof CacheError && REFUSAL_CODES.has(error.code)
}

/** Deletes the key with the region's durability, since the stronger one of the original call may be unattainable. */
export function repeatDelete(
  calls: RegionCalls,
  key: string,
  isStale: boolean,
  region: RegionHandle = calls.region,
): Promise<unknown> {
  const { core } = calls
  const mutation = new DeleteMutation(undefined, { ttlMs: -1, durability: DurabilityCode.region })
  if (isStale) mutation.setMode('stale')
  return calls.send(
    new RepeatedDelete(core, region, key, mutation, core.deadline(undefined), 'delete'),
    undefined,
  )
}

/**
 * Repeats removals of many keys in one partition.
 * @returns the removals that the cluster has refused
 * @throws CacheError if the removals have to be repeated again
 */
export async function repeatInPartition<R extends Removal>(
  calls: RegionCalls,
  partition: number,
  removals: readonly R[],
): Promise<R[]> {
  const refused: R[] = []
  const groups = [...Map.groupBy(removals, ({ kind, staleMs }) => `${kind} ${staleMs}`).values()]
  for (const group of groups) {
    try {
      await sendGroup(calls, partition, group)
    } catch (error) {
      if (!isRefusal(error)) throw toCacheError(error)
      // Access rules may refuse only some of the group, so its halves are tried apart.
      if (group.length === 1) refused.push(...group)
      else groups.push(group.slice(0, group.length >> 1), group.slice(group.length >> 1))
    }
  }
  return refused
}

/** @param group at least one removal. All have the same `kind` and `staleMs`. */
async function sendGroup(calls: RegionCalls, at: number, group: readonly Removal[]): Promise<void> {
  const { kind, staleMs } = group[0] as Removal
  const names = group.map(({ name }) => name)
  if (kind === 'clear') await calls.request({ ...describeClear(calls.region, DurabilityCode.region, 0), at })
  else if (kind === 'pattern') await deleteByPatterns(calls, at, names)
  else await invalidateTagsIn(calls, at, names, staleMs)
}

/**
 * Uses the search INVALIDATE_TAGS, as the failed call did. Unlike INVALIDATE, it gives the tags the invalidation stamp
 * that warming checks, and needs no permission for the whole region. A region that sends its changes to other sites
 * refuses the search.
 */
async function invalidateTagsIn(
  calls: RegionCalls,
  partition: number,
  tags: readonly string[],
  staleMs: number,
): Promise<void> {
  const operation = {
    method: 'invalidateTags',
    opcode: Opcode.invalidateTags,
    flags: Flag.tags,
    partition,
  } as const
  for (const portion of portionsOf(tags, INVALIDATED_TAGS_MAX)) {
    const rest = encodeInvalidation(portion, staleMs)
    if ((await search(calls, { ...operation, rest }, undefined)) !== undefined) continue
    for (const request of describeInvalidations(calls.region, portion, staleMs))
      await calls.request({ ...request, at: partition })
  }
}

async function deleteByPatterns(calls: RegionCalls, at: number, globs: readonly string[]): Promise<void> {
  const { region } = calls
  // Other sites remove every key that begins with the literal start of a pattern, as in `deleteMatching` (X1).
  for (const glob of sendsToOtherSites(calls) ? globs : []) {
    const prefixedRegion = new RegionHandle(region.name, region.prefix + literalStart(glob).prefix)
    await calls.request({ ...describeClear(prefixedRegion, DurabilityCode.region, 0, Flag.elsewhere), at })
  }
  const index = new GlobIndex<string>()
  for (const glob of globs) index.add(encodePattern(region.prefix, glob), glob)
  // Several patterns share one scan, because an outage may leave thousands of them.
  const pattern = encodePattern(region.prefix, globs.length === 1 ? (globs[0] as string) : '*')
  const fetchPage = createPageFetcher(calls, 'scan', undefined, { readKind: ReadCode.linearizable })
  for (let bucket = 0; bucket < SCAN_BUCKETS;) {
    const page = await fetchPage(at, bucket, pattern, PAGE_BYTES)
    const keys = page.keys.filter(
      (key) => index.matching(Buffer.from(key), Buffer.byteLength(key)).length > 0,
    )
    const { pending } = calls.core
    while (keys.length > 0) {
      const portion = keys.splice(0, Math.max(1, Math.min(DELETES_MAX, pending.max - pending.count)))
      await allAnswers(portion.map((key) => repeatDelete(calls, key, false, region.unprefixed)))
    }
    bucket = page.nextBucket
  }
}
