/** The keys with which a node or a CLI command encrypts the data that it stores. */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Random } from '../kernel/random.ts'
import type { KeyRing } from './key-ring.ts'
import { Opener, type SealedWith, Sealer } from './sealer.ts'

export class StorageKeys {
  readonly #ring: KeyRing
  readonly #random: Random

  constructor(ring: KeyRing, random: Random) {
    this.#ring = ring
    this.#random = random
  }

  /** Reloads the keys, and returns a `Sealer` that encrypts new data under the newest master key. */
  async newSealer(): Promise<Sealer> {
    await this.#ring.refresh()
    return Sealer.create(this.#ring.current, this.#random)
  }

  /**
   * Returns an `Opener` that decrypts the data described by `sealedWith`.
   * @throws CacheError CONFIGURATION that names the missing key
   */
  async openerFor(what: string, sealedWith: SealedWith): Promise<Opener> {
    const { key } = sealedWith
    const master =
      this.#ring.find(key) ?? (this.#ring.mayLearn(key) ? await this.#ring.learn(key) : undefined)
    if (master === undefined) throw missingKey(what, key)
    try {
      return new Opener(master, sealedWith)
    } catch (cause) {
      throw new CacheError('CONFIGURATION', `${what} can't be decrypted: ${toCacheError(cause).message}`, {
        cause,
      })
    }
  }
}

/**
 * Returns an `Opener` for encrypted data, or undefined if the data is not encrypted. `keys` is undefined if no keys are
 * configured.
 * @throws CacheError CONFIGURATION that names the missing key
 */
export async function openerFor(
  keys: StorageKeys | undefined,
  what: string,
  sealedWith: SealedWith | undefined,
): Promise<Opener | undefined> {
  if (sealedWith === undefined) return undefined
  if (keys === undefined) throw missingKey(what, sealedWith.key)
  return keys.openerFor(what, sealedWith)
}

function missingKey(what: string, id: string): CacheError {
  return new CacheError(
    'CONFIGURATION',
    `${what} is encrypted with the key ${id}, which is missing: add it to the encryption keys (docs/guide/security.md)`,
  )
}
