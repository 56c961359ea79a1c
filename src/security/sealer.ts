/**
 * Encrypts the pieces of one snapshot, backup part or export with a dedicated data key (data-keys.ts).
 *
 * The format is `sealed := number:u48 ciphertext tag:16`. The number counts the pieces and serves as the nonce. The
 * name of a piece is authenticated as associated data, so pieces cannot be swapped, even within one snapshot.
 */

import { createCipheriv, createDecipheriv } from 'node:crypto'
import type { Random } from '../kernel/random.ts'
import { type DataKey, NONCE_BYTES, newDataKey, openDataKey, TAG_BYTES } from './data-keys.ts'
import type { MasterKey } from './encryption-keys.ts'

/** The key information that is stored unencrypted beside the encrypted data. */
export interface SealedWith {
  /** Id of the master key. */
  readonly key: string
  /** The data key, wrapped by the master key, in base64. */
  readonly dataKey: string
}

const NUMBER_BYTES = 6
const SEAL_BYTES: number = NUMBER_BYTES + TAG_BYTES
const ALGORITHM = 'aes-256-gcm'
const TAG = { authTagLength: TAG_BYTES } as const

export class Sealer {
  readonly sealedWith: SealedWith
  readonly #dataKey: DataKey
  readonly #nonce = Buffer.alloc(NONCE_BYTES)
  #pieces = 0

  private constructor(dataKey: DataKey) {
    this.#dataKey = dataKey
    const { masterId, wrapped } = dataKey
    this.sealedWith = { key: masterId, dataKey: Buffer.from(wrapped).toString('base64') }
  }

  /** Creates a sealer with a newly generated data key. */
  static create(master: MasterKey, random: Random): Sealer {
    return new Sealer(newDataKey(master, random))
  }

  seal(name: string, bytes: Uint8Array): Uint8Array {
    const nonce = this.#nonce
    nonce.writeUIntBE(++this.#pieces, NONCE_BYTES - NUMBER_BYTES, NUMBER_BYTES)
    const cipher = createCipheriv(ALGORITHM, this.#dataKey.key, nonce, TAG)
    cipher.setAAD(Buffer.from(name))
    const sealed = Buffer.allocUnsafeSlow(SEAL_BYTES + bytes.length)
    nonce.copy(sealed, 0, NONCE_BYTES - NUMBER_BYTES)
    sealed.set(cipher.update(bytes), NUMBER_BYTES)
    cipher.final()
    sealed.set(cipher.getAuthTag(), NUMBER_BYTES + bytes.length)
    return sealed
  }
}

/** Decrypts the data that a `Sealer` has encrypted. This class never encrypts. */
export class Opener {
  readonly #dataKey: DataKey

  /** @throws CacheError SERIALIZATION if `master` is not the key that wrapped the data key */
  constructor(master: MasterKey, { dataKey }: SealedWith) {
    this.#dataKey = openDataKey(master, Buffer.from(dataKey, 'base64'))
  }

  /** Decrypts a piece. @throws Error if the piece was modified, or was encrypted under a different name */
  open(name: string, sealed: Uint8Array): Uint8Array {
    if (sealed.length < SEAL_BYTES) throw new Error('it is cut off')
    const tagAt = sealed.length - TAG_BYTES
    const nonce = Buffer.alloc(NONCE_BYTES)
    nonce.set(sealed.subarray(0, NUMBER_BYTES), NONCE_BYTES - NUMBER_BYTES)
    const decipher = createDecipheriv(ALGORITHM, this.#dataKey.key, nonce, TAG)
    decipher.setAAD(Buffer.from(name))
    decipher.setAuthTag(sealed.subarray(tagAt))
    const bytes = decipher.update(sealed.subarray(NUMBER_BYTES, tagAt))
    decipher.final()
    return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
  }
}
