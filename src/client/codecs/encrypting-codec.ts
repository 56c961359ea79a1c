/**
 * Encrypts values with AES-256-GCM after they are encoded and compressed, and decrypts them.
 *
 * - Each codec encrypts with its own data key, which a master key wraps (security/data-keys.ts). The nonce counts the
 *   values under that data key, so it never repeats. The data key is replaced after `rotationMs`, when the master key
 *   changes, and before the limits of GCM are reached.
 * - The entry's region and cache key are associated data, so a value that somebody copies to another entry does not
 *   decrypt.
 * - If a value names an unknown master key, the codec throws an error through which the caller can fetch that key
 *   (late-value.ts).
 */

import { createCipheriv, createDecipheriv } from 'node:crypto'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import {
  type DataKey,
  NONCE_BYTES,
  newDataKey,
  openDataKey,
  TAG_BYTES,
  WRAPPED_BYTES,
} from '../../security/data-keys.ts'
import type { MasterKey } from '../../security/encryption-keys.ts'
import type { KeyRing } from '../../security/key-ring.ts'
import { Codec } from '../../wire/operations.ts'
import { KEY_BUFFER_BYTES, type RegionHandle, writeStoredKey } from '../calls/target.ts'
import { asBuffer } from './buffers.ts'
import {
  COUNTER_BYTES,
  ENCRYPTED_FORMAT_VERSION,
  HEADER_BYTES_MAX,
  headerEnd,
  KEY_ID_OFFSET,
  keyIdOf,
} from './encrypted-value.ts'
import { KeyFetchNeeded } from './late-value.ts'
import type { RawValue } from './raw-value.ts'
import { releaseIfLarge } from './release.ts'
import type { EncodedValue } from './value-codec.ts'
import { ValueCodec, type ValueCodecOptions } from './value-codec.ts'
import type { ValueFormat } from './value-format.ts'

export interface EncryptionSettings {
  /** Whether values are encrypted unless the call says otherwise. */
  readonly isDefault: boolean
  /** Whether unencrypted values are refused. Counters are always accepted, because nodes must read them. */
  readonly isRequired: boolean
  /** Longest use of one data key, in milliseconds. */
  readonly rotationMs: number
}

export interface EncryptionPorts {
  readonly keys: KeyRing
  readonly random: Random
  /** Reads the monotonic clock. */
  nowMs(): number
}

const ALGORITHM = 'aes-256-gcm'
const CIPHER_OPTIONS = { authTagLength: TAG_BYTES } as const
/** The most values under one data key, because the nonce counter has four bytes. */
const VALUES_PER_KEY_MAX = 0xffff_ffff
/** The most bytes under one data key. With 2^36 blocks, an attacker's distinguishing advantage is about 2^-56. */
const BYTES_PER_KEY_MAX = 2 ** 40
/** Values up to this size are copied next to their codec byte, so that one cipher call encrypts both. */
const SMALL_VALUE_BYTES_MAX = 16 * 1024
/** The most unwrapped data keys that are cached for decryption. */
const UNWRAPPED_KEYS_MAX = 4096
/** The purpose is part of the associated data, so that a message cannot be passed off as a value or vice versa. */
const Purpose = { value: 0, message: 1 } as const
const REGION_BYTES_MAX = 1024

/** The data key that currently encrypts, and how much it has been used. */
interface ActiveKey {
  readonly master: MasterKey
  readonly dataKey: DataKey
  /** The header, whose last four bytes are the counter. */
  readonly header: Buffer
  readonly sinceMs: number
  values: number
  bytes: number
}

/** An unwrapped data key, with the master key that wrapped it. */
interface UnwrappedKey {
  readonly master: MasterKey
  readonly dataKey: DataKey
}

export class EncryptingCodec extends ValueCodec {
  readonly #settings: EncryptionSettings
  readonly #ports: EncryptionPorts
  #activeKey: ActiveKey | undefined
  /** The cache of unwrapped data keys, indexed by the master key's id followed by the wrapped data key. */
  readonly #unwrappedKeys = new Map<string, UnwrappedKey>()
  readonly #nonce = Buffer.alloc(NONCE_BYTES)
  /** Holds the purpose, region and key. The first two are rewritten only when they change. */
  readonly #associatedData = Buffer.alloc(3 + REGION_BYTES_MAX + KEY_BUFFER_BYTES)
  #associatedRegion: RegionHandle | undefined
  #associatedPurpose = -1
  #associatedKeyOffset = 0
  /** Reused buffers for the plaintext and the ciphertext of small values. */
  readonly #plaintextBuffer = Buffer.allocUnsafeSlow(SMALL_VALUE_BYTES_MAX + 1)
  readonly #outputBuffer = Buffer.allocUnsafeSlow(HEADER_BYTES_MAX + SMALL_VALUE_BYTES_MAX + 1 + TAG_BYTES)
  /**
   * The data key of the last value that was read, and its label: the header bytes with the master key's id and the
   * wrapped key.
   */
  #lastKey: UnwrappedKey | undefined
  #lastKeyLabel: Uint8Array = new Uint8Array(0)
  /** The plaintext of the value that was decrypted last, for `plainOf`. */
  #lastPlaintext: EncodedValue = { codec: 0, bytes: this.#plaintextBuffer, start: 0, end: 0 }
  readonly #releasePlaintext = (): void => {
    this.#lastPlaintext = { codec: 0, bytes: this.#plaintextBuffer, start: 0, end: 0 }
  }

  constructor(options: ValueCodecOptions, settings: EncryptionSettings, ports: EncryptionPorts) {
    super(options)
    this.#settings = settings
    this.#ports = ports
  }

  override encrypts(choice: boolean | undefined): boolean {
    const { isDefault, isRequired } = this.#settings
    if (choice !== undefined && typeof choice !== 'boolean')
      throw invalidArgument('encryption of a call must be true or false')
    const isEncrypted = choice ?? isDefault
    if (!isEncrypted && isRequired)
      throw invalidArgument(
        'this client requires encryption (encryption.required): it could not read an unencrypted value',
      )
    return isEncrypted
  }

  override encodeFor(region: RegionHandle, key: string, value: unknown, encryption?: boolean): void {
    this.#encode(region, key, value, encryption, Purpose.value)
  }

  override encodeMessage(
    region: RegionHandle,
    channel: string,
    message: unknown,
    encryption?: boolean,
  ): void {
    this.#encode(region, channel, message, encryption, Purpose.message)
  }

  override encodeToCompare(region: RegionHandle, value: unknown): void {
    if (this.#settings.isDefault)
      throw invalidArgument('encrypted values cannot be compared: expect { version } or { valueVersion }')
    super.encodeToCompare(region, value)
  }

  override decode(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    owned = false,
    region?: RegionHandle,
    key?: string,
  ): unknown {
    return this.#decode(codec, bytes, start, end, owned, region, key, Purpose.value)
  }

  override decodeMessage(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    region: RegionHandle,
    channel: string,
  ): unknown {
    return this.#decode(codec, bytes, start, end, false, region, channel, Purpose.message)
  }

  override plainOf(codec: number, bytes: Uint8Array, start: number, end: number): EncodedValue {
    return codec === Codec.encrypted ? this.#lastPlaintext : { codec, bytes, start, end }
  }

  /** Reads the master keys now. @throws CacheError CONFIGURATION, TIMEOUT */
  readKeys(): Promise<void> {
    return this.#ports.keys.reload()
  }

  /**
   * Whether the stored value is encrypted with the master key that encrypts now.
   * @throws CacheError SERIALIZATION; CONFIGURATION if the value was encrypted with a different key of the same id
   */
  usesCurrentMasterKey(key: string, { codec, bytes }: RawValue): boolean {
    const { id } = this.#ports.keys.current
    if (codec !== Codec.encrypted || keyIdOf(bytes, 0, bytes.length) !== id) return false
    const wrappedEnd = headerEnd(bytes, 0, bytes.length) - COUNTER_BYTES
    try {
      return this.#unwrappedKeyOf(bytes, 0, wrappedEnd) !== undefined
    } catch (cause) {
      throw new CacheError(
        'CONFIGURATION',
        `the entry ${JSON.stringify(key)} is encrypted with another key of the id ${id}: use the keys that the applications have. If these are the same, delete the entry`,
        { cause },
      )
    }
  }

  /**
   * Encrypts a stored value under the current master key, after decrypting it if necessary. The result is left in the
   * codec's fields.
   * @throws CacheError SERIALIZATION
   */
  reencrypt(region: RegionHandle, key: string, { codec, bytes }: RawValue): void {
    const plain =
      codec === Codec.encrypted
        ? this.#decrypt(bytes, 0, bytes.length, region, key, Purpose.value)
        : { codec, bytes, start: 0, end: bytes.length }
    this.codec = plain.codec
    this.bytes = plain.bytes
    this.start = plain.start
    this.end = plain.end
    releaseIfLarge(plain.end, this.release)
    this.#encrypt(region, key, Purpose.value)
  }

  #encode(
    region: RegionHandle,
    key: string,
    value: unknown,
    encryption: boolean | undefined,
    purpose: number,
  ): void {
    const isEncrypted = this.encrypts(encryption)
    this.encode(value, purpose === Purpose.value ? region.format : undefined)
    if (isEncrypted) this.#encrypt(region, key, purpose)
  }

  /** Replaces the encoded value by its encrypted form. */
  #encrypt(region: RegionHandle, key: string, purpose: number): void {
    const { bytes, start, end, codec } = this
    const length = end - start
    const activeKey = this.#activeKeyFor(length)
    const { header, dataKey } = activeKey
    const headerBytes = header.length
    const counter = ++activeKey.values
    activeKey.bytes += length
    header.writeUInt32BE(counter, headerBytes - COUNTER_BYTES)
    this.#nonce.writeUInt32BE(counter, NONCE_BYTES - COUNTER_BYTES)
    const cipher = createCipheriv(ALGORITHM, dataKey.key, this.#nonce, CIPHER_OPTIONS)
    cipher.setAAD(this.#associatedDataOf(region, key, purpose))
    const plain = start === 0 && end === bytes.length ? bytes : bytes.subarray(start, end)
    const plaintextBuffer = this.#plaintextBuffer
    let output = this.#outputBuffer
    if (length <= SMALL_VALUE_BYTES_MAX) {
      plaintextBuffer.set(plain)
      plaintextBuffer[length] = codec
      output.set(cipher.update(plaintextBuffer.subarray(0, length + 1)), headerBytes)
    } else {
      output = Buffer.allocUnsafeSlow(headerBytes + length + 1 + TAG_BYTES)
      output.set(cipher.update(plain), headerBytes)
      plaintextBuffer[0] = codec
      output.set(cipher.update(plaintextBuffer.subarray(0, 1)), headerBytes + length)
    }
    cipher.final()
    output.set(header)
    output.set(cipher.getAuthTag(), headerBytes + length + 1)
    this.bytes = output
    this.start = 0
    this.end = headerBytes + length + 1 + TAG_BYTES
    this.codec = Codec.encrypted
  }

  /** Returns the data key for the next value, and rotates it first if that is due. */
  #activeKeyFor(bytes: number): ActiveKey {
    const { keys, random } = this.#ports
    const nowMs = this.#ports.nowMs()
    keys.renew(nowMs)
    const master = keys.current
    const activeKey = this.#activeKey
    if (
      activeKey !== undefined &&
      activeKey.master === master &&
      nowMs - activeKey.sinceMs < this.#settings.rotationMs &&
      activeKey.values < VALUES_PER_KEY_MAX &&
      activeKey.bytes + bytes < BYTES_PER_KEY_MAX
    )
      return activeKey
    const dataKey = newDataKey(master, random)
    const header = Buffer.alloc(KEY_ID_OFFSET + master.id.length + WRAPPED_BYTES + COUNTER_BYTES)
    header[0] = ENCRYPTED_FORMAT_VERSION
    header[1] = master.id.length
    header.write(master.id, KEY_ID_OFFSET, 'latin1')
    header.set(dataKey.wrapped, KEY_ID_OFFSET + master.id.length)
    this.#activeKey = { master, dataKey, header, sinceMs: nowMs, values: 0, bytes: 0 }
    return this.#activeKey
  }

  #decode(
    codec: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    owned: boolean,
    region: RegionHandle | undefined,
    key: string | undefined,
    purpose: number,
  ): unknown {
    const format = purpose === Purpose.value ? region?.format : undefined
    if (codec !== Codec.encrypted || region === undefined || key === undefined) {
      // A near cache decodes values that are already decrypted. It passes no region, so those are not refused.
      if (this.#settings.isRequired && region !== undefined && codec !== Codec.counter)
        throw new CacheError(
          'SERIALIZATION',
          'the value is stored unencrypted, and this client requires encryption (encryption.required)',
        )
      return this.decodePlain(codec, bytes, start, end, owned, format)
    }
    let plain: EncodedValue
    try {
      plain = this.#decrypt(bytes, start, end, region, key, purpose)
    } catch (error) {
      if (error instanceof KeyFetchNeeded)
        throw (error as KeyFetchNeeded<EncodedValue>).map((plaintext) =>
          this.#decodePlaintext(plaintext, format),
        )
      throw error
    }
    this.#lastPlaintext = plain
    releaseIfLarge(plain.end, this.#releasePlaintext)
    return this.#decodePlaintext(plain, format)
  }

  #decodePlaintext({ codec, bytes, start, end }: EncodedValue, format: ValueFormat | undefined): unknown {
    return this.decodePlain(codec, bytes, start, end, end - start > SMALL_VALUE_BYTES_MAX, format)
  }

  /**
   * Decrypts a value.
   * @throws CacheError SERIALIZATION; KeyFetchNeeded if the key provider may still supply the master key
   */
  #decrypt(
    bytes: Uint8Array,
    start: number,
    end: number,
    region: RegionHandle,
    key: string,
    purpose: number,
  ): EncodedValue {
    const ciphertextAt = headerEnd(bytes, start, end)
    const unwrappedKey = this.#unwrappedKeyOf(bytes, start, ciphertextAt - COUNTER_BYTES)
    if (unwrappedKey === undefined) throw this.#unknownKeyError(bytes, start, end, region, key, purpose)
    const buffer = asBuffer(bytes)
    const tagAt = end - TAG_BYTES
    buffer.copy(this.#nonce, NONCE_BYTES - COUNTER_BYTES, ciphertextAt - COUNTER_BYTES, ciphertextAt)
    try {
      const decipher = createDecipheriv(ALGORITHM, unwrappedKey.dataKey.key, this.#nonce, CIPHER_OPTIONS)
      decipher.setAAD(this.#associatedDataOf(region, key, purpose))
      decipher.setAuthTag(buffer.subarray(tagAt, end))
      if (tagAt - ciphertextAt <= SMALL_VALUE_BYTES_MAX) {
        const plain = decipher.update(buffer.subarray(ciphertextAt, tagAt))
        decipher.final()
        const codecAt = plain.length - 1
        return { codec: plain[codecAt] as number, bytes: plain, start: 0, end: codecAt }
      }
      const plain = decipher.update(buffer.subarray(ciphertextAt, tagAt - 1))
      const codec = decipher.update(buffer.subarray(tagAt - 1, tagAt))[0] as number
      decipher.final()
      return { codec, bytes: plain, start: 0, end: plain.length }
    } catch (cause) {
      throw new CacheError(
        'SERIALIZATION',
        `the value, encrypted with the key ${unwrappedKey.master.id}, was changed, or copied here from another key or region`,
        { cause },
      )
    }
  }

  /** Returns a value's data key, or undefined if its master key is unknown. @param end where the wrapped key ends */
  #unwrappedKeyOf(bytes: Uint8Array, start: number, end: number): UnwrappedKey | undefined {
    const { keys } = this.#ports
    const lastKey = this.#lastKey
    if (
      lastKey !== undefined &&
      equalsRange(this.#lastKeyLabel, bytes, start + 1, end) &&
      keys.find(lastKey.master.id) === lastKey.master
    )
      return lastKey
    const keyLabel = asBuffer(bytes).toString('latin1', start + 1, end)
    const cachedKey = this.#unwrappedKeys.get(keyLabel)
    if (cachedKey !== undefined && keys.find(cachedKey.master.id) === cachedKey.master)
      return this.#rememberLastKey(cachedKey, keyLabel)
    const master = keys.find(keyLabel.slice(1, -WRAPPED_BYTES))
    if (master === undefined) return undefined
    const unwrappedKey = {
      master,
      dataKey: openDataKey(master, new Uint8Array(bytes.subarray(end - WRAPPED_BYTES, end))),
    }
    if (this.#unwrappedKeys.size >= UNWRAPPED_KEYS_MAX)
      this.#unwrappedKeys.delete(this.#unwrappedKeys.keys().next().value as string)
    this.#unwrappedKeys.set(keyLabel, unwrappedKey)
    return this.#rememberLastKey(unwrappedKey, keyLabel)
  }

  #rememberLastKey(unwrappedKey: UnwrappedKey, keyLabel: string): UnwrappedKey {
    this.#lastKey = unwrappedKey
    this.#lastKeyLabel = new Uint8Array(Buffer.from(keyLabel, 'latin1'))
    return unwrappedKey
  }

  /** Builds the error for an unknown master key. It is a KeyFetchNeeded if asking the key provider may help. */
  #unknownKeyError(
    bytes: Uint8Array,
    start: number,
    end: number,
    region: RegionHandle,
    key: string,
    purpose: number,
  ): CacheError {
    const { keys } = this.#ports
    const id = keyIdOf(bytes, start, end)
    const message = `the value is encrypted with the key ${id}, which this client does not have (it has ${keys.ids.join(', ')}): add it to encryption.keys`
    if (!keys.mayLearn(id)) return new CacheError('SERIALIZATION', message)
    const valueCopy = Uint8Array.prototype.slice.call(bytes, start, end)
    const fetchKey = (): Promise<unknown> => keys.learn(id)
    const fetchAndDecrypt = async (): Promise<EncodedValue> => {
      if ((await fetchKey()) === undefined) throw new CacheError('SERIALIZATION', message)
      return this.#decrypt(valueCopy, 0, valueCopy.length, region, key, purpose)
    }
    return new KeyFetchNeeded(message, fetchAndDecrypt, fetchKey)
  }

  #associatedDataOf(region: RegionHandle, key: string, purpose: number): Buffer {
    const data = this.#associatedData
    if (region !== this.#associatedRegion || purpose !== this.#associatedPurpose) {
      const regionBytes = data.write(region.name, 3, REGION_BYTES_MAX, 'utf8')
      data[0] = purpose
      data.writeUInt16BE(regionBytes, 1)
      this.#associatedRegion = region
      this.#associatedPurpose = purpose
      this.#associatedKeyOffset = 3 + regionBytes
    }
    return data.subarray(
      0,
      this.#associatedKeyOffset + writeStoredKey(region, key, data, this.#associatedKeyOffset),
    )
  }
}

function equalsRange(keyLabel: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  if (keyLabel.length !== end - start) return false
  for (let i = 0; i < keyLabel.length; i++) if (keyLabel[i] !== bytes[start + i]) return false
  return true
}
