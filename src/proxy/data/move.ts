/**
 * Implements RENAME and RENAMENX when they cannot run atomically, by copying the entry and then deleting the source.
 *
 * Invariants:
 * - The source is deleted only if it still has the version that was copied to all in-sync replicas of the new key. A
 *   failure or a competing command can therefore leave both keys, but cannot lose the value.
 * - If another command removes the source first, the copy is undone, provided that the copy created the new key and no
 *   other command has written that key since. A competing rename to the same key writes its own version, which
 *   therefore stays.
 * - Nothing is undone after an error, because this command may already have deleted the source.
 */

import type { Cache } from '../../client/cache.ts'
import type { SetResult } from '../../client/calls/shown-entry.ts'
import type { SetOptions } from '../../client/options/client-options.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { ReplyError } from '../resp/reply.ts'
import { refuseEncrypted, type Value } from './values.ts'

interface Copy {
  readonly version: Version
  readonly hasCreatedKey: boolean
}

const COPIES_MAX = 16

export const noSuchKey = (): ReplyError => new ReplyError('ERR no such key')

/**
 * Moves the entry to the key `to`. Returns false if that key exists and must not be replaced.
 * @throws ReplyError, CacheError
 */
export async function move(
  cache: Cache<Value>,
  from: string,
  to: string,
  replaces: boolean,
): Promise<boolean> {
  let copy: Copy | undefined
  for (let copies = 0; copies < COPIES_MAX; copies++) {
    const [entry, ttlMs] = await Promise.all([cache.getEntry(from), cache.ttl(from)])
    if (entry === undefined || ttlMs === undefined) {
      if (copy === undefined) throw noSuchKey()
      // Keep the copy and report success if it overwrote a value, because that value cannot be restored.
      if (!copy.hasCreatedKey) return true
      await cache.delete(to, { when: { version: copy.version } })
      throw noSuchKey()
    }
    const { value, version, tags, accessControl } = entry
    refuseEncrypted(value)
    const options = { ttl: Math.max(1, ttlMs), tags, accessControl, durability: 'all' } as const
    if (copy === undefined) {
      copy = await firstCopy(cache, to, value, options, replaces)
      if (copy === undefined) return false
    } else {
      const next: SetResult<Value> = await cache.set(to, value, {
        ...options,
        when: { version: copy.version },
      })
      if (!next.ok) break
      copy = { version: next.version, hasCreatedKey: copy.hasCreatedKey }
    }
    if (await cache.delete(from, { when: { version } })) return true
  }
  throw new ReplyError(
    'TRYAGAIN the key was copied but not deleted, because other clients changed the keys meanwhile: repeat the command, or give both keys a common hash tag',
  )
}

/** Writes the value to the destination key. Returns undefined if that key exists and must not be replaced. */
async function firstCopy(
  cache: Cache<Value>,
  key: string,
  value: Value,
  options: Pick<SetOptions, 'ttl' | 'tags' | 'accessControl' | 'durability'>,
  replaces: boolean,
): Promise<Copy | undefined> {
  try {
    const created = await cache.set(key, value, { ...options, when: 'absent' })
    if (created.ok) return { version: created.version, hasCreatedKey: true }
  } catch (error) {
    // Fall back to an unconditional write. A condition needs permission to read the key, which RENAME does not require.
    if (!(replaces && error instanceof CacheError && error.code === 'PERMISSION_DENIED')) throw error
  }
  return replaces ? { version: await cache.set(key, value, options), hasCreatedKey: false } : undefined
}
