/**
 * Encrypts one stored value with the first master key. The value is not decoded, so its serializer does not matter.
 *
 * The write names the version of the value that was read. So it never undoes a write, a delete or an invalidation.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Codec, Flag, LIMIT_MARK, Opcode, ReadCode } from '../../wire/operations.ts'
import type { CallServices } from '../calls/call.ts'
import { ReadCall } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { WriteCall } from '../calls/write-call.ts'
import type { EncryptingCodec } from '../codecs/encrypting-codec.ts'
import { type RawValue, RawValueCodec } from '../codecs/raw-value.ts'
import type { Entry } from '../operations/entry.ts'
import { SetMutation } from '../operations/set.ts'
import type { CallOptions } from '../options/client-options.ts'

/** `current`: it has the first key already, or is gone. `plain`: it stays in clear. */
export type EntryOutcome = 'reencrypted' | 'current' | 'plain'

const ATTEMPTS = 5

export class EntryReencryption {
  readonly #calls: RegionCalls
  readonly #codec: EncryptingCodec
  readonly #options: CallOptions
  readonly #encryptsPlain: boolean
  /** Reads values as they are stored. */
  readonly #raw: CallServices

  constructor(calls: RegionCalls, codec: EncryptingCodec, options: CallOptions, encryptsPlain: boolean) {
    this.#calls = calls
    this.#codec = codec
    this.#options = options
    this.#encryptsPlain = encryptsPlain
    const { core } = calls
    const { router, clock, signals } = core
    this.#raw = { router, clock, signals, values: new RawValueCodec(), wallMs: () => core.wallMs() }
  }

  /** @throws CacheError SERIALIZATION if the value can't be decrypted, and the errors of any write */
  async run(key: string): Promise<EntryOutcome> {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const entry = await this.#read(key)
      if (entry === undefined || this.#codec.hasFirstKey(key, entry.value)) return 'current'
      const isPlain = entry.value.codec !== Codec.encrypted
      if (isPlain && (!this.#encryptsPlain || isReadByNodes(entry.value))) return 'plain'
      if (await this.#write(key, entry)) return 'reencrypted'
    }
    throw new CacheError(
      'SERIALIZATION',
      'another process keeps writing this entry without the first key: give the keys to all processes',
    )
  }

  #read(key: string): Promise<Entry<RawValue> | undefined> {
    const { core, region } = this.#calls
    const deadline = core.deadline(this.#options)
    // With `allowStale` alone, a node that is cut off would answer.
    const kind = ReadCode.majority
    const call = new ReadCall(
      this.#raw,
      region,
      key,
      Opcode.getEntry,
      kind,
      Flag.allowStale,
      deadline,
      undefined,
    )
    return this.#calls.send(call, this.#options) as Promise<Entry<RawValue> | undefined>
  }

  /** @returns false if the value was replaced or removed meanwhile */
  #write(key: string, { value, valueVersion }: Entry<RawValue>): Promise<boolean> {
    const { core, region, defaults } = this.#calls
    // Once the old key is gone, a failover must not bring back what it encrypted.
    const mutation = new SetMutation(Opcode.rewrite, { durability: 'quorum' }, defaults)
    mutation.setCondition({ valueVersion })
    this.#codec.encodeAnew(region, key, value)
    mutation.setValue(this.#codec, core.valueBytesMax, core.copies)
    const call = new WriteCall(core, region, key, mutation, core.deadline(this.#options), 'reencrypt')
    return this.#calls.send(call, this.#options) as Promise<boolean>
  }
}

/** Counters and rate limits. */
export function isReadByNodes({ codec, bytes }: RawValue): boolean {
  if (codec === Codec.counter) return true
  return codec === Codec.bytes && bytes.length >= 4 && new ByteReader(bytes).uint32() === LIMIT_MARK
}
