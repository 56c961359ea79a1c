/**
 * Lists or deletes all keys that start with a prefix. Keys are listed in batches, so that a large region does not fill
 * the memory.
 */

import type { Cache } from '../client/cache.ts'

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

/** Deletes every entry whose key starts with `prefix`. An empty prefix deletes every entry visible through `cache`. */
export async function clearUnder(cache: Cache, prefix: string): Promise<void> {
  await (prefix === '' ? cache.clear() : cache.invalidate('pattern', patternOf(prefix)))
}

function patternOf(prefix: string): string {
  return `${prefix.replace(/[*?[\]\\]/g, '\\$&')}*`
}
