/**
 * Checks whether the caller may read any of the keys or channels of a Watch or Subscribe stream. If not, the stream
 * must fail: the nodes silently filter out what the caller may not read, which would look as if nothing happened.
 */

import { literalStart } from '../../client/searches/literal-start.ts'
import type { CacheError } from '../../kernel/errors.ts'
import { type AccessTable, May } from '../../security/access.ts'
import type { Identity } from '../../security/identity.ts'
import type { StreamRequests } from '../../wire/cache-streams.ts'

/** Returns the error that ends the stream, if any. For a pattern, only the text before the first wildcard counts. */
export function streamRefusal(
  table: AccessTable | undefined,
  identity: Identity,
  regionId: number,
  method: keyof StreamRequests,
  { key, channel, pattern }: Partial<StreamRequests['watch'] & StreamRequests['subscribe']>,
): CacheError | undefined {
  const access = table?.of(identity)
  const { prefix, isWhole } =
    pattern === undefined ? { prefix: key ?? channel, isWhole: true } : literalStart(pattern)
  // A request without a key, channel or pattern passes here, because stream-feeds.ts rejects it with a better error.
  if (access === undefined || prefix === undefined || (isWhole && prefix === '')) return undefined
  const kind = method === 'watch' ? 'key' : 'channel'
  const grants = kind === 'key' ? access.keys(regionId) : access.channels(regionId)
  const name = Buffer.from(prefix)
  const isAllowed = grants[isWhole ? 'allow' : 'allowSome'](May.read, name, 0, name.length)
  return isAllowed ? undefined : table?.refusal(identity, May.read, kind, regionId, name)
}
