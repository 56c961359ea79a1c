/**
 * Loads a command's encryption keys from a file or from the environment. Keys are never taken from the command line,
 * which other users can see.
 */

import { keysFrom } from '../../adapters/keys/key-places.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { KEYS_VARIABLE } from '../../security/key-places.ts'
import { KeyRing } from '../../security/key-ring.ts'
import { StorageKeys } from '../../security/storage-keys.ts'

const KEYS_TIMEOUT_MS = 10_000

export const KEYS_OPTION: readonly [string, string] = [
  '--encryption-keys <file>',
  `file with the encryption keys (default: the keys in ${KEYS_VARIABLE})`,
]

export function keyPlace(file: string | undefined): { readonly env: string } | { readonly file: string } {
  return file === undefined ? { env: KEYS_VARIABLE } : { file }
}

/** @throws CacheError CONFIGURATION if no encryption keys are found */
export async function openStorageKeys(file: string | undefined): Promise<StorageKeys> {
  const provider = keysFrom(keyPlace(file))
  const ring = await KeyRing.open(
    { provider, timeoutMs: KEYS_TIMEOUT_MS, refreshMs: Number.POSITIVE_INFINITY },
    { clock: systemClock, scheduler: systemScheduler, failed: () => {} },
  )
  return new StorageKeys(ring, systemRandom)
}
