/**
 * The format of a record in the snapshot store. Each key holds one record with its checksum.
 *
 * ```
 * crc:u32 kind:u8 packing:u8 rawBytes:u32 body
 * ```
 *
 * Bit 0x10 of `packing` is set if the stored body is encrypted (security/sealer.ts).
 *
 * The CRC-32 covers the key, the rest of the header and the stored body. It therefore detects records that were
 * changed, truncated or stored under another key.
 */

import { crc32 } from 'node:zlib'
import { CacheError } from '../kernel/errors.ts'
import type { Opener } from '../security/sealer.ts'

export const RecordKind = {
  /** Consecutive entries (entry-record.ts). */
  entries: 1,
  /** The next bytes of a large value. */
  piece: 2,
  /** The digest terms (hashes of key and version) of all live entries, grouped by bucket. */
  terms: 3,
  /** Summary of a partition, in JSON. */
  partition: 4,
  /** Manifest of the snapshot, in JSON. */
  manifest: 5,
  /** A part of the node's table of invalidated tags (engine/invalidation-stamps.ts). */
  invalidationStamps: 6,
  /** The times at which entries were last read (kernel/uses.ts). */
  uses: 7,
} as const
export type RecordKind = (typeof RecordKind)[keyof typeof RecordKind]

const Packing = { none: 0, lz4: 1, sealed: 0x10 } as const

export const HEAD_BYTES = 10
/**
 * The maximum size of a record before compression. It is far above the usual size, because entries with the same key
 * hash cannot be split across records.
 */
const RAW_BYTES_MAX = 64 * 1024 * 1024

export interface StoredRecord {
  readonly kind: number
  /** Whether the body is compressed. `rawBytes` is its uncompressed length. */
  readonly packed: boolean
  /** Whether the body is encrypted. */
  readonly sealed: boolean
  readonly rawBytes: number
  readonly crc: number
  readonly body: Uint8Array
}

/** Writes the record to `into`, which is HEAD_BYTES longer than the body. */
export function frameRecord(
  key: string,
  kind: RecordKind,
  rawBytes: number,
  body: Uint8Array,
  packed: boolean,
  into: Uint8Array,
  sealed = false,
): { readonly bytes: Uint8Array; readonly crc: number } {
  const head = new DataView(into.buffer, into.byteOffset, HEAD_BYTES)
  head.setUint8(4, kind)
  head.setUint8(5, (packed ? Packing.lz4 : Packing.none) | (sealed ? Packing.sealed : 0))
  head.setUint32(6, rawBytes, true)
  into.set(body, HEAD_BYTES)
  const crc = crc32(into.subarray(4), crc32(key))
  head.setUint32(0, crc, true)
  return { bytes: into, crc }
}

/**
 * Parses a record and verifies its checksum.
 * @throws CacheError DATA_LOSS if the bytes differ from the record that was written under this key
 */
export function openRecord(key: string, bytes: Uint8Array): StoredRecord {
  if (bytes.length < HEAD_BYTES) throw damaged(key, 'it is truncated')
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  const crc = view.getUint32(0, true)
  if (crc32(bytes.subarray(4), crc32(key)) !== crc) throw damaged(key, 'its checksum is wrong')
  const rawBytes = view.getUint32(6, true)
  const packing = view.getUint8(5)
  if ((packing & ~Packing.sealed) > Packing.lz4 || rawBytes > RAW_BYTES_MAX)
    throw damaged(key, 'its format is unknown')
  return {
    kind: view.getUint8(4),
    packed: (packing & Packing.lz4) !== 0,
    sealed: (packing & Packing.sealed) !== 0,
    rawBytes,
    crc,
    body: bytes.subarray(HEAD_BYTES),
  }
}

/**
 * Returns the associated data for encrypting a record, so that the encryption also authenticates the record's key and
 * the header fields that the reader relies on.
 */
export function sealName(key: string, kind: number, packed: boolean, rawBytes: number): string {
  return `${key} ${kind} ${packed ? 1 : 0} ${rawBytes}`
}

/**
 * Decrypts the body of a record.
 * @throws CacheError DATA_LOSS if the record was modified, or is unencrypted in an encrypted snapshot
 */
export function unsealed(key: string, record: StoredRecord, opener: Opener | undefined): StoredRecord {
  const { kind, packed, rawBytes, sealed, body } = record
  if (opener === undefined && !sealed) return record
  if (opener === undefined || !sealed) throw damaged(key, 'its encryption does not match the snapshot')
  try {
    return { ...record, sealed: false, body: opener.open(sealName(key, kind, packed, rawBytes), body) }
  } catch (cause) {
    throw damaged(key, 'it was not encrypted with the key of the snapshot, or was changed', cause)
  }
}

export function damaged(key: string, why: string, cause?: unknown): CacheError {
  return new CacheError(
    'DATA_LOSS',
    `the record ${key} is damaged: ${why}. Use another snapshot, or let the node take this partition from its peers`,
    cause === undefined ? {} : { cause },
  )
}

/** Folds a record's checksum into the running checksum of a sequence of records. */
export function chainCrc(chain: number, crc: number): number {
  return crc32(Uint8Array.of(crc, crc >>> 8, crc >>> 16, crc >>> 24), chain)
}
