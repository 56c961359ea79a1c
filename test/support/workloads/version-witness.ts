/**
 * Checks that an entry's key and version determine its value and expiry, at any time and on any replica. Two mechanisms
 * rely on this. Replicas are compared by digests of their versions, and a resynchronizing replica decides by version
 * which entries to keep.
 */

import type { Engine, EntryIndex } from '../../../src/engine/engine.ts'
import { ByteWriter } from '../../../src/kernel/bytes.ts'

const HASHES = 2 ** 32
/** Values above this size are compared only by their length. */
const VALUE_BYTES_MAX = 64 * 1024

interface Held {
  readonly valueBytes: number
  readonly value: Uint8Array
  readonly expiresAtMs: number
}

export class VersionWitness {
  readonly #seen = new Map<string, Held & { readonly who: string }>()
  readonly #key: ByteWriter = new ByteWriter(256)
  readonly #value: ByteWriter = new ByteWriter(1024)

  /** @returns a message for each entry that differs from an earlier observation of the same key and version */
  look(who: string, engine: Engine, partition: number): string[] {
    const contradictions: string[] = []
    for (const e of entriesOf(engine, partition)) {
      const version = `${partition}/${nameOf(engine, e, this.#key)}`
      const held = readValueAndExpiry(engine, e, this.#value)
      const known = this.#seen.get(version)
      if (known === undefined) this.#seen.set(version, { ...held, who, value: held.value.slice() })
      else if (!isSame(known, held))
        contradictions.push(`${who} holds ${textOf(held)} as ${version}, ${known.who} held ${textOf(known)}`)
    }
    return contradictions
  }
}

/** Returns the content of a partition, as a map from each entry's region, key and version to its value and metadata. */
export function contentOf(engine: Engine, partition: number): Map<string, string> {
  const w = new ByteWriter(1024)
  const describe = (e: EntryIndex): string => {
    w.clear()
    engine.copyTags(e, w)
    engine.copyValue(e, w)
    const bytes = Buffer.from(w.bytes.buffer, w.bytes.byteOffset, w.length).toString('latin1')
    const times = `${engine.createdAtMs(e)} ${engine.expiresAtMs(e)} ${engine.recordedTtlMs(e)} ${engine.graceMs(e)}`
    return `${engine.codec(e)} ${engine.stamp(e)} ${engine.valueSequence(e)} ${times} ${bytes}`
  }
  return new Map(entriesOf(engine, partition).map((e) => [nameOf(engine, e, w), describe(e)]))
}

function entriesOf(engine: Engine, partition: number): EntryIndex[] {
  const entries: EntryIndex[] = []
  for (let hash = 0; hash < HASHES;) hash = engine.collectFrom(partition, hash, entries)
  return entries
}

function nameOf(engine: Engine, e: EntryIndex, key: ByteWriter): string {
  key.clear()
  engine.copyKey(e, key)
  const text = Buffer.from(key.bytes.buffer, key.bytes.byteOffset, key.length).toString()
  return `${engine.regionId(e)}/${text}@${engine.versionEpoch(e)}.${engine.versionSequence(e)}`
}

/** Reads an entry's value and expiry. The returned `value` is a view of the buffer of `into`. */
function readValueAndExpiry(engine: Engine, e: EntryIndex, into: ByteWriter): Held {
  const valueBytes = engine.valueBytes(e)
  into.clear()
  if (valueBytes <= VALUE_BYTES_MAX) engine.copyValue(e, into)
  const value = new Uint8Array(into.bytes.buffer, into.bytes.byteOffset, into.length)
  return { valueBytes, value, expiresAtMs: engine.expiresAtMs(e) }
}

function isSame(a: Held, b: Held): boolean {
  return (
    a.valueBytes === b.valueBytes && a.expiresAtMs === b.expiresAtMs && Buffer.compare(a.value, b.value) === 0
  )
}

function textOf({ valueBytes, value, expiresAtMs }: Held): string {
  return `${valueBytes}:${Buffer.from(value).toString('latin1')} until ${expiresAtMs}`
}
