/**
 * RENAME and RENAMENX where no atomic group can carry them out: the entry is copied, and then the source is deleted.
 *
 * Invariant: the source is deleted only in the version that every replica in sync holds under the new name. So a failure
 * or a competing command can leave both keys, but cannot lose the value.
 */

import type { Cache } from '../../client/cache.ts'
import type { SetResult } from '../../client/calls/shown-entry.ts'
import type { SetOptions } from '../../client/options/client-options.ts'
import { ReplyError } from '../resp/reply.ts'
import { refuseEncrypted, type Value } from './values.ts'

const COPIES_MAX = 16

export const noSuchKey = (): ReplyError => new ReplyError('ERR no such key')

/** Returns false if the destination exists and must not be replaced. @throws ReplyError, CacheError */
export async function move(
  cache: Cache<Value>,
  from: string,
  to: string,
  replaces: boolean,
): Promise<boolean> {
  let when: SetOptions['when'] = replaces ? undefined : 'absent'
  for (let copies = 0; copies < COPIES_MAX; copies++) {
    const [entry, ttlMs] = await Promise.all([cache.getEntry(from), cache.ttl(from)])
    if (entry === undefined || ttlMs === undefined) {
      if (copies === 0) throw noSuchKey()
      return true
    }
    const { value, version, tags, accessControl } = entry
    refuseEncrypted(value)
    const options = { ttl: Math.max(1, ttlMs), tags, accessControl, durability: 'all' } as const
    if (when === undefined) when = { version: await cache.set(to, value, options) }
    else {
      const copy: SetResult<Value> = await cache.set(to, value, { ...options, when })
      if (!copy.ok && copies === 0) return false
      if (!copy.ok) break
      when = { version: copy.version }
    }
    if (await cache.delete(from, { when: { version } })) return true
  }
  throw new ReplyError(
    'TRYAGAIN the key was copied but not deleted, because other clients changed the keys meanwhile: repeat the command, or give both keys a common hash tag',
  )
}
