/** Golden samples of encrypted data. Keys and random numbers are fixed, so the bytes are the same in every run. */

import { RegionHandle } from '../../../src/client/calls/target.ts'
import { EncryptingCodec } from '../../../src/client/codecs/encrypting-codec.ts'
import { StorageKeys } from '../../../src/security/storage-keys.ts'
import { FORM, keyNamed, ringOf } from '../../support/clients/encryption-keys.ts'
import type { Sample } from './golden-file.ts'
import { snapshotSamples } from './storage-samples.ts'

const RANDOM = { uint32: (): number => 0x0102_0304 }
const REGION = new RegionHandle('sessions', 'app:')
const VALUES: Readonly<Record<string, unknown>> = {
  text: 'Ada',
  object: { id: 7, name: 'Ada' },
  packed: 'a'.repeat(2000),
  null: null,
}

async function codecOf(): Promise<EncryptingCodec> {
  return new EncryptingCodec(
    FORM,
    { isDefault: true, isRequired: false, rotationMs: 86_400_000 },
    {
      keys: await ringOf(() => [keyNamed('2026-01')]),
      random: RANDOM,
      nowMs: () => 0,
    },
  )
}

/**
 * Returns samples of encrypted values and of an encrypted snapshot. Each value sample is the codec byte followed by the
 * value.
 */
export async function encryptionSamples(): Promise<Sample[]> {
  const codec = await codecOf()
  const reader = await codecOf()
  const values = Object.entries(VALUES).map(([name, value]): Sample => {
    codec.encodeFor(REGION, 'user:1', value)
    return {
      name: `encrypted ${name}`,
      bytes: Uint8Array.of(codec.codec, ...codec.bytes.subarray(codec.start, codec.end)),
      read: (bytes) => reader.decode(bytes[0] as number, bytes, 1, bytes.length, false, REGION, 'user:1'),
      value,
    }
  })
  const keys = new StorageKeys(await ringOf(() => [keyNamed('2026-01')]), RANDOM)
  return [...values, ...(await snapshotSamples(1, keys))]
}
