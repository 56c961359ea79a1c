/**
 * Implements RENAME and RENAMENX when they cannot run atomically, by copying the entry and then deleting the source.
 *
 * Invariants:
 * - The source is deleted only after all in-sync replicas have the copy, and only if the source is still unchanged. A
 *   failure or a competing command can therefore leave both keys, but cannot lose the value.
 * - If another command removes the source first, the copy is deleted again. The destination is kept, however, if it
 *   existed before, or if another command (such as a competing rename) has written it since.
 * - Nothing is undone after an error, because this command may already have deleted the source.
 * - The source is always read immediately before the destination is overwritten. Another client's write to the
 *   destination between these two steps is lost.
 */

import type { Cache } from '../../client/cache.ts'
import type { SetResult } from '../../client/calls/shown-entry.ts'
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
  // Check first whether the destination exists, to avoid a create-only write that is bound to fail. Such a write would
  // needlessly upload the new value and download the old value.
  let overwrites = replaces && (await unlessDenied(cache.has(to))) !== false
  for (let copies = 0; copies < COPIES_MAX; copies++) {
    const [entry, ttlMs] = await Promise.all([cache.getEntry(from), cache.ttl(from)])
    if (entry === undefined || ttlMs === undefined) {
      if (copy === undefined) throw noSuchKey()
      // The source has disappeared since it was copied. If the copy overwrote a value, the rename cannot be undone, so
      // keep the copy and report success.
      if (!copy.hasCreatedKey) return true
      await cache.delete(to, { when: { version: copy.version } })
      throw noSuchKey()
    }
    const { value, version, tags, accessControl } = entry
    refuseEncrypted(value)
    const options = { ttl: Math.max(1, ttlMs), tags, accessControl, durability: 'all' } as const
    if (copy === undefined && overwrites) {
      copy = { version: await cache.set(to, value, options), hasCreatedKey: false }
    } else if (copy === undefined) {
      const creation = cache.set(to, value, { ...options, when: 'absent' })
      const created = await (replaces ? unlessDenied(creation) : creation)
      if (!created?.ok) {
        if (!replaces) return false
        // The destination must be overwritten after all. Read the source again first, because a competing rename may
        // have just moved a newer value to the destination.
        overwrites = true
        continue
      }
      copy = { version: created.version, hasCreatedKey: true }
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

/**
 * Awaits the request, and returns undefined if permission is denied. RENAME must work even if the caller is not allowed
 * to read the destination.
 */
async function unlessDenied<T>(request: Promise<T>): Promise<T | undefined> {
  try {
    return await request
  } catch (error) {
    if (error instanceof CacheError && error.code === 'PERMISSION_DENIED') return undefined
    throw error
  }
}
