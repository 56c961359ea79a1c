/**
 * Lists or deletes all keys that start with a prefix. Keys are listed in batches, so that a large region does not fill
 * the memory.
 *
 * A library that has no prefix shares its keys with everything else in the region. Its entries carry a tag instead, by
 * which its `clear` finds them.
 */

import { hash } from 'node:crypto'
import type { Cache } from '../client/cache.ts'
import type { CacheClient } from '../client/cache-client.ts'
import { escapeGlob } from '../kernel/glob/escape-glob.ts'

type Library = 'bentocache' | 'express-session' | 'keyv' | 'unstorage'

const KEYS_PER_PORTION = 500

export async function* keysUnder(cache: Cache, prefix: string): AsyncGenerator<readonly string[]> {
  let keys: string[] = []
  for await (const key of cache.scan(patternOf(prefix))) {
    if (keys.push(key) < KEYS_PER_PORTION) continue
    yield keys
    keys = []
  }
  if (keys.length > 0) yield keys
}

/** Deletes every entry whose key starts with `prefix`, which must not be empty. */
export function clearUnder(cache: Cache, prefix: string): Promise<void> {
  return cache.invalidate('pattern', patternOf(prefix))
}

/** Returns the options that mark a write as the library's own. Under a prefix, the key does that already. */
export function ownerMark(cache: Cache, library: Library, prefix: string): { readonly tags?: string } {
  return prefix === '' ? { tags: ownerTag(cache, library) } : {}
}

/** Deletes the library's entries: those under `prefix`, or else those that were written with `ownerMark`. */
export function clearOwn(cache: Cache, library: Library, prefix: string): Promise<void> {
  return prefix === '' ? cache.invalidateTags(ownerTag(cache, library)) : clearUnder(cache, prefix)
}

/**
 * Tags apply to a whole region, so clients with different values of `keyPrefix` need different tags. The prefix is hashed,
 * because it may be longer than a tag.
 */
function ownerTag(cache: Cache, library: Library): string {
  const { keyPrefix } = cache as CacheClient
  return keyPrefix ? `ringcache:${library}:${hash('sha256', keyPrefix, 'base64url')}` : `ringcache:${library}`
}

function patternOf(prefix: string): string {
  return `${escapeGlob(prefix)}*`
}
