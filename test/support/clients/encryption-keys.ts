/** Provides master keys for tests, and the codecs and key rings that use these keys. */

import { createHash } from 'node:crypto'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { EncryptingCodec, type EncryptionSettings } from '../../../src/client/codecs/encrypting-codec.ts'
import type { ValueCodecOptions } from '../../../src/client/codecs/value-codec.ts'
import type { Clock } from '../../../src/kernel/clock.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { Scheduler } from '../../../src/kernel/scheduler.ts'
import type { EncryptionKey, KeyProvider } from '../../../src/security/encryption-keys.ts'
import { KeyRing } from '../../../src/security/key-ring.ts'
import { StorageKeys } from '../../../src/security/storage-keys.ts'
import { type Compression, immediateCompression, withKeys } from '../../../src/snapshot/compression.ts'

/** Returns a key that is derived deterministically from its id. */
export function keyNamed(id: string): EncryptionKey {
  return { id, key: createHash('sha256').update(id).digest() }
}

export function keysText(...ids: readonly string[]): string {
  return ids.map((id) => `${id}:${Buffer.from(keyNamed(id).key as Uint8Array).toString('base64')}`).join(',')
}

export function ringOf(
  provider: KeyProvider,
  clock = { monotonicMs: () => 0, wallMs: () => 0 },
): Promise<KeyRing> {
  const ports = { clock, scheduler: systemScheduler, failed: () => {} }
  return KeyRing.open({ provider, timeoutMs: 1000, refreshMs: 60_000 }, ports)
}

export const FORM: ValueCodecOptions = {
  serializer: 'msgpack',
  compressFromBytes: 1024,
  rawBytesMax: 16 * 1024 * 1024,
}

let seed = 0

export interface CodecParts extends Partial<EncryptionSettings> {
  readonly nowMs?: () => number
  readonly form?: ValueCodecOptions
  readonly keys?: KeyRing
}

/** Returns an encrypting codec that has the keys with the given ids. The first key is used for encryption. */
export async function codecWith(
  ids: readonly string[],
  { nowMs = () => 0, form = FORM, keys, ...settings }: CodecParts = {},
): Promise<EncryptingCodec> {
  return new EncryptingCodec(
    form,
    { isDefault: true, isRequired: false, rotationMs: 86_400_000, ...settings },
    { keys: keys ?? (await ringOf(() => ids.map(keyNamed))), random: new SeededRandom(++seed), nowMs },
  )
}

/**
 * Returns the compression and encryption that a node with these keys applies to the records of snapshots and backups.
 */
export async function compressionWith(ids: readonly string[], time: Clock & Scheduler): Promise<Compression> {
  const options = { provider: () => ids.map(keyNamed), timeoutMs: 1000, refreshMs: 60_000 }
  const keys = await KeyRing.open(options, { clock: time, scheduler: time, failed: () => {} })
  return withKeys(immediateCompression, new StorageKeys(keys, new SeededRandom(++seed)))
}
