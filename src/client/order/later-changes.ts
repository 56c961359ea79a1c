/**
 * The keys that this client has changed in a region since some moment, with the patterns and prefixes that it has
 * invalidated. A delete leaves no trace in the cluster, so a value that was read before that moment is checked here.
 *
 * Each key sets one bit of a table of fixed size. So no change is ever forgotten, and a key that shares its bit with a
 * changed key counts as changed. After a million changed keys, that concerns 3 % of the others.
 */

import { CacheError } from '../../kernel/errors.ts'
import { GlobIndex } from '../../kernel/glob/glob-index.ts'
import { KEY_BUFFER_BYTES, type RegionHandle, writeStoredKey } from '../calls/target.ts'
import { hashOf } from './key-reservation.ts'

const TABLE_BYTES = 4 * 1024 * 1024
const PATTERNS_MAX = 16_384

export class LaterChanges {
  /** The table is allocated at the first change. */
  #bits: Uint8Array | undefined
  readonly #patterns = new GlobIndex<true>()
  readonly #patternTexts = new Set<string>()
  readonly #storedKey = new Uint8Array(KEY_BUFFER_BYTES)

  /** @param prefixedKey the key with the client's prefix */
  addKey(prefixedKey: string): void {
    const hash = hashOf(prefixedKey)
    this.#bits ??= new Uint8Array(TABLE_BYTES)
    this.#bits[byteOf(hash)] = (this.#bits[byteOf(hash)] ?? 0) | maskOf(hash)
  }

  /** @param pattern a glob over stored keys */
  addPattern(pattern: Uint8Array): void {
    const text = Buffer.from(pattern).toString('latin1')
    if (this.#patternTexts.has(text) || this.#patternTexts.size > PATTERNS_MAX) return
    this.#patternTexts.add(text)
    this.#patterns.add(pattern, true)
  }

  /** @throws CacheError OVERLOADED if more patterns were invalidated than can be remembered */
  has(region: RegionHandle, key: string): boolean {
    if (this.#patternTexts.size > PATTERNS_MAX)
      throw new CacheError(
        'OVERLOADED',
        `this client has invalidated over ${PATTERNS_MAX} patterns since the rows were read: warm from keys, with the option load`,
      )
    const hash = hashOf(region.prefix + key)
    if (((this.#bits?.[byteOf(hash)] ?? 0) & maskOf(hash)) !== 0) return true
    if (this.#patterns.isEmpty) return false
    return this.#patterns.matching(this.#storedKey, writeStoredKey(region, key, this.#storedKey)).length > 0
  }
}

function byteOf(hash: number): number {
  return (hash >>> 3) % TABLE_BYTES
}

function maskOf(hash: number): number {
  return 1 << (hash & 7)
}
