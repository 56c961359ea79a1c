/** The option `encryption` of `connect`. */

import type { Clock } from '../../kernel/clock.ts'
import { type CacheError, invalidArgument } from '../../kernel/errors.ts'
import { checkType, durationIn, refuseUnknown } from '../../kernel/option-checks.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Duration } from '../../kernel/units.ts'
import type { GivenKeys, KeyProvider } from '../../security/encryption-keys.ts'
import { KEYS_VARIABLE, type KeyPlace, type KeysFrom } from '../../security/key-places.ts'
import { KeyRing } from '../../security/key-ring.ts'
import type { EncryptionSettings } from '../codecs/encrypting-codec.ts'

export interface EncryptionOptions {
  /**
   * The master keys, as `id:key` pairs of 32 bytes in base64. The first one encrypts, all of them decrypt. Give them as
   * text or as an array, the `file` or environment variable (`env`) that has them, or a function that returns them,
   * such as one that asks a key management service. Default: the environment variable RINGCACHE_ENCRYPTION_KEYS.
   */
  readonly keys?: GivenKeys | KeyProvider | { readonly file: string } | { readonly env: string }
  /** Whether calls that do not say otherwise encrypt their values. Default true. */
  readonly enabled?: boolean
  /** Refuses unencrypted values, except counters. Default false, so that encryption can be introduced gradually. */
  readonly required?: boolean
  /** The cipher. Only `'AES-256-GCM'` is supported. */
  readonly algorithm?: 'AES-256-GCM'
  /**
   * Values are encrypted with a data key, which the first master key wraps. The data key is replaced at least this
   * often. Default 24 h.
   */
  readonly keyRotationInterval?: Duration
  /**
   * How often the master keys are reloaded. They are also reloaded when a value names an unknown key. Default 1 min. A
   * function given as `keys` has 10 s to answer.
   */
  readonly refreshInterval?: Duration
}

/** Validated EncryptionOptions with all defaults. */
export interface ClientEncryption extends EncryptionSettings {
  readonly keys: GivenKeys | KeyProvider | KeyPlace
  readonly refreshMs: number
}

export interface KeyPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Reads keys from a file or an environment variable. */
  readonly keysFrom?: KeysFrom
}

const OPTION_NAMES: readonly (keyof EncryptionOptions)[] = [
  'keys',
  'enabled',
  'required',
  'algorithm',
  'keyRotationInterval',
  'refreshInterval',
]
const KEYS_TIMEOUT_MS = 10_000

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function resolveEncryption(
  option: boolean | EncryptionOptions | undefined,
): ClientEncryption | undefined {
  if (option === undefined || option === false) return undefined
  const options: unknown = option === true ? {} : option
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument("encryption must be true, false or options, such as { keys: { file: 'keys.txt' } }")
  refuseUnknown(options, OPTION_NAMES, 'encryption')
  const {
    keys = { env: KEYS_VARIABLE },
    algorithm,
    enabled = true,
    required = false,
    keyRotationInterval = '24h',
    refreshInterval = '1m',
  } = options as EncryptionOptions
  if (algorithm !== undefined && String(algorithm).toUpperCase() !== 'AES-256-GCM')
    throw invalidArgument(
      `encryption.algorithm is ${JSON.stringify(algorithm)}; only 'AES-256-GCM' is supported`,
    )
  checkType(enabled, 'encryption.enabled', 'boolean')
  checkType(required, 'encryption.required', 'boolean')
  if (required && !enabled)
    throw invalidArgument('encryption.required refuses unencrypted values: leave out `enabled: false`')
  return {
    keys: checkKeys(keys),
    isDefault: enabled,
    isRequired: required,
    rotationMs: durationIn(keyRotationInterval, 'encryption.keyRotationInterval', '1s'),
    refreshMs: durationIn(refreshInterval, 'encryption.refreshInterval', '1s'),
  }
}

/** Reads the keys for the first time. @throws CacheError CONFIGURATION, TIMEOUT */
export function openKeys(
  { keys, refreshMs }: Pick<ClientEncryption, 'keys' | 'refreshMs'>,
  { clock, scheduler, keysFrom }: KeyPorts,
): Promise<KeyRing> {
  return KeyRing.open(
    { provider: providerOf(keys, keysFrom), refreshMs, timeoutMs: KEYS_TIMEOUT_MS },
    { clock, scheduler, failed: warnOfFailedReload },
  )
}

function providerOf(keys: ClientEncryption['keys'], keysFrom: KeysFrom | undefined): KeyProvider {
  if (typeof keys === 'function') return keys
  if (typeof keys === 'string' || Array.isArray(keys)) return () => keys
  if (keysFrom === undefined)
    throw invalidArgument('here, encryption.keys are a string, an array or a function')
  return keysFrom(keys as KeyPlace)
}

/** Reports a failed reload as a warning, because it runs in the background, where no caller could catch an error. */
function warnOfFailedReload({ message }: CacheError): void {
  process.emitWarning(
    `the encryption keys could not be reloaded, so the previous ones stay in use: ${message}`,
    {
      type: 'CacheWarning',
      code: 'RINGCACHE_KEYS_NOT_READ',
    },
  )
}

function checkKeys(keys: unknown): ClientEncryption['keys'] {
  if (typeof keys === 'string' || typeof keys === 'function' || Array.isArray(keys))
    return keys as ClientEncryption['keys']
  const entries = Object.entries(keys ?? {})
  const [[name, value] = []] = entries
  if (entries.length === 1 && (name === 'file' || name === 'env') && typeof value === 'string')
    return keys as KeyPlace
  throw invalidArgument(
    "encryption.keys must be 'id:key', an array of { id, key }, { file }, { env } or a function that returns keys",
  )
}
