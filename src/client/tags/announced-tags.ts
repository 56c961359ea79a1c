/**
 * Invalidates tags in a region that is replicated to other sites (separate clusters). First one log record announces
 * the invalidation to those sites, and then each local node invalidates the entries in its partitions (X11).
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import {
  ANNOUNCE_REQUEST,
  ANNOUNCEMENT,
  type Announcement,
  encode,
  readAnswer,
} from '../../wire/site-requests.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { CallOptions } from '../options/client-options.ts'
import { search } from '../searches/search.ts'
import type { SearchOperation } from '../searches/search-call.ts'
import { describeSiteOperation } from '../sites/site-call.ts'

/**
 * Announces the invalidation to the other sites, and then carries it out in this site.
 * @param staleMs the longest time for which the entries stay available as stale entries
 * @returns false, and does nothing, if the node says that the region's changes are not sent to other sites
 */
export async function announceAndInvalidate(
  calls: RegionCalls,
  tagNames: readonly string[],
  staleMs: number,
  options: CallOptions | undefined,
  onStamp: SearchOperation['onStamp'],
): Promise<boolean> {
  const tags = tagNames.map((name) => Buffer.from(name))
  const request = (): Uint8Array => encode(ANNOUNCE_REQUEST, { tags, staleMs })
  const announceOperation = { opcode: Opcode.announce, at: 0, request, answer: readAnswer(ANNOUNCEMENT) }
  let announcement: Announcement
  try {
    announcement = await calls.request(describeSiteOperation(calls.region, announceOperation), options)
  } catch (error) {
    if (toCacheError(error).code === 'UNSUPPORTED') return false
    throw error
  }
  await invalidateAnnounced(calls, announcement, tags, staleMs, options, onStamp)
  return true
}

/**
 * Carries out an announced invalidation on all nodes.
 * @param tags must fit into one request. An empty list clears the region.
 */
export async function invalidateAnnounced(
  calls: RegionCalls,
  announcement: Announcement,
  tags: readonly Uint8Array[],
  staleMs: number,
  options: CallOptions | undefined,
  onStamp?: SearchOperation['onStamp'],
): Promise<void> {
  const w = new ByteWriter(64)
  w.varint(staleMs)
  w.varint(tags.length)
  for (const tag of tags) w.blob(tag)
  w.blob(encode(ANNOUNCEMENT, announcement))
  const operation = {
    method: 'invalidateTags',
    opcode: Opcode.invalidateAnnounced,
    flags: Flag.tags,
  } as const
  if ((await search(calls, { ...operation, rest: w.toBytes(), onStamp }, options)) === undefined)
    throw new CacheError('UNSUPPORTED', 'a node does not know of sites: finish the upgrade')
}
