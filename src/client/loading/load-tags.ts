/**
 * The tags of a `getOrSet` call. The call stores them with a loaded value, and names them in its read, because the
 * entry may stem from a call without them. They are unchecked, since wrong tags do not fail the call.
 */

import { encodeTags } from '../calls/mutation.ts'

type Tags = string | readonly string[] | undefined

/** Returns undefined if there are no tags, or if they cannot be encoded, for example because there are too many. */
export function tryEncodeTags(tags: Tags): Uint8Array | undefined {
  try {
    return tags === undefined ? undefined : encodeTags(tags)
  } catch {
    return undefined
  }
}

/** Whether an entry or a load with the tags `own` is reached by an invalidation of any of the tags `named`. */
export function coversTags(own: Tags, named: Tags): boolean {
  if (named === undefined) return true
  return Array.isArray(named) ? named.every((tag) => hasTag(own, tag)) : hasTag(own, named)
}

function hasTag(tags: Tags, tag: unknown): boolean {
  return Array.isArray(tags) ? tags.includes(tag) : tags === tag
}
