/**
 * The destination of an operation: the key in bytes, its region, its partition and the partition's known epoch. One
 * target is reused for all operations. A key is encoded once, hashed in place and copied into the frame.
 */

import { createHash } from 'node:crypto'
import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import { encodeKey, KEY_BYTES_MAX } from '../../kernel/key.ts'
import {
  type GroupRecord,
  groupOf,
  locate,
  type RegionRecord,
  type Topology,
} from '../../topology/topology.ts'
import type { ValueFormat } from '../codecs/value-format.ts'

/**
 * A key over KEY_BYTES_MAX is stored as this many of its first bytes, then "~" and the SHA-256 of the whole key.
 * Patterns and hash tags still work on those first bytes.
 */
const LONG_KEY_HEAD_BYTES = 200
const DIGEST_BYTES = 43

/** A region as this client addresses it: its name, the prefix of every key, and the format of its values. */
export class RegionHandle {
  readonly name: string
  readonly prefix: string
  readonly prefixBytes: Uint8Array
  readonly hashesLongKeys: boolean
  readonly format: ValueFormat | undefined
  /** Identifies `format`. Two handles of a region may share decoded values only if their ids are equal. */
  readonly formatId: string
  #topology: Topology | undefined
  #record: RegionRecord | undefined
  #group: GroupRecord | undefined
  #unprefixed: RegionHandle | undefined

  constructor(name: string, prefix: string, hashesLongKeys = false, format?: ValueFormat) {
    this.name = name
    this.format = format
    this.formatId = format?.id ?? ''
    this.hashesLongKeys = hashesLongKeys
    this.prefix = prefix
    const bytes = new Uint8Array(prefix.length * 3)
    const length = prefix.length > KEY_BYTES_MAX ? KEY_BYTES_MAX : encodeKey(prefix, bytes, 0)
    if (length < 0 || length >= KEY_BYTES_MAX) {
      throw invalidArgument(`keyPrefix must be a well-formed string of fewer than ${KEY_BYTES_MAX} bytes`)
    }
    this.prefixBytes = bytes.subarray(0, length)
  }

  /** The same region, for keys that already have the prefix. */
  get unprefixed(): RegionHandle {
    if (this.prefix === '') return this
    this.#unprefixed ??= new RegionHandle(this.name, '', false, this.format)
    return this.#unprefixed
  }

  /** Returns a handle for another region, with the same key prefix and the same treatment of long keys. */
  forRegion(name: string, format?: ValueFormat): RegionHandle {
    return new RegionHandle(name, this.prefix, this.hashesLongKeys, format)
  }

  /** Looks the region up in the topology. @throws CacheError UNKNOWN_REGION, which lists the existing regions */
  record(topology: Topology): RegionRecord {
    if (topology === this.#topology && this.#record !== undefined) return this.#record
    const record = topology.regions.find((region) => region.name === this.name)
    if (record === undefined) {
      const names = topology.regions.map((region) => region.name).join(', ')
      throw new CacheError(
        'UNKNOWN_REGION',
        `there is no region ${JSON.stringify(this.name)}; the cluster has: ${names}`,
      )
    }
    this.#topology = topology
    this.#record = record
    this.#group = groupOf(topology, record)
    return record
  }

  /** Returns the region's placement group, which owns the partitions that hold the region's keys. */
  group(topology: Topology): GroupRecord {
    this.record(topology)
    return this.#group as GroupRecord
  }

  /** Returns the partitions of the region's placement group, in ascending order. */
  partitions(topology: Topology): number[] {
    const { firstPartition, partitionCount } = this.group(topology)
    const partitions: number[] = []
    for (let i = 0; i < partitionCount; i++) partitions.push(firstPartition + i)
    return partitions
  }
}

export class Target {
  regionId = 0
  /** The region's default for which replicas answer reads. */
  regionRead: RegionRecord['read'] = 'primary'
  partition = 0
  partitionEpoch = 0
  /** The stored key, prefix included, is `key[0..keyEnd)`. */
  readonly key: Uint8Array = new Uint8Array(KEY_BYTES_MAX * 3 + KEY_BYTES_MAX)
  keyEnd = 0
  topology: Topology

  constructor(topology: Topology) {
    this.topology = topology
  }

  /** @throws CacheError when the key is invalid or the region does not exist. */
  setKey(region: RegionHandle, key: string): void {
    const record = region.record(this.topology)
    this.regionId = record.regionId
    this.regionRead = record.read
    this.keyEnd = writeStoredKey(region, key, this.key)
    this.partition = locate(region.group(this.topology), record.regionId, this.key, 0, this.keyEnd)
    this.partitionEpoch =
      (this.topology.partitions[this.partition]?.partitionEpoch as number | undefined) ?? 0
  }

  /** Targets a whole partition of a region. */
  setPartition(region: RegionHandle, partition: number): void {
    const record = region.record(this.topology)
    this.regionId = record.regionId
    this.regionRead = record.read
    this.partition = partition
    this.partitionEpoch = (this.topology.partitions[partition]?.partitionEpoch as number | undefined) ?? 0
    this.keyEnd = 0
  }
}

/** The size of the buffer that `writeStoredKey` needs. */
export const KEY_BUFFER_BYTES: number = KEY_BYTES_MAX * 4

/** Checks a key without sending it. @throws CacheError INVALID_ARGUMENT or KEY_TOO_LARGE. */
export function checkKey(region: RegionHandle, key: string): void {
  const isShort = typeof key === 'string' && key.length * 3 + region.prefixBytes.length <= KEY_BYTES_MAX
  if (isShort && key.length > 0 && key.isWellFormed()) return
  writeStoredKey(region, key, new Uint8Array(KEY_BYTES_MAX * 4))
}

/**
 * Writes the key in its stored form, with the prefix, into the buffer.
 * @returns the number of bytes written
 * @throws CacheError INVALID_ARGUMENT or KEY_TOO_LARGE
 */
export function writeStoredKey(region: RegionHandle, key: string, buffer: Uint8Array, offset = 0): number {
  if (typeof key !== 'string' || key.length === 0) {
    throw invalidArgument(`a key must be a string of at least one character, not ${describeInvalidKey(key)}`)
  }
  const { prefixBytes } = region
  const prefixEnd = offset + prefixBytes.length
  if (prefixEnd > offset) buffer.set(prefixBytes, offset)
  const bytes = key.length > KEY_BYTES_MAX ? key.length : encodeKey(key, buffer, prefixEnd)
  if (bytes < 0) {
    throw new CacheError('INVALID_ARGUMENT', `the key ${quoteKey(key)} contains an unpaired surrogate`, {
      key,
    })
  }
  const total = bytes + prefixBytes.length
  if (total > KEY_BYTES_MAX) {
    const hashedLength = region.hashesLongKeys
      ? encodeHashedKey(key, buffer, prefixEnd, prefixBytes.length)
      : 0
    if (hashedLength > 0) return hashedLength
    throw new CacheError(
      'KEY_TOO_LARGE',
      `the key ${quoteKey(key)} takes more than ${KEY_BYTES_MAX} bytes of UTF-8, prefix included: shorten it, or connect with longKeys: 'hash'`,
    )
  }
  return total
}

/**
 * Writes the short form of a long key behind the prefix.
 * @returns the length including the prefix, or 0 if the prefix leaves no room
 */
function encodeHashedKey(key: string, buffer: Uint8Array, prefixEnd: number, prefixBytes: number): number {
  if (prefixBytes + LONG_KEY_HEAD_BYTES + 1 + DIGEST_BYTES > KEY_BYTES_MAX) return 0
  if (!key.isWellFormed())
    throw new CacheError('INVALID_ARGUMENT', `the key ${quoteKey(key)} contains an unpaired surrogate`, {
      key,
    })
  const { written } = new TextEncoder().encodeInto(
    key,
    buffer.subarray(prefixEnd, prefixEnd + LONG_KEY_HEAD_BYTES),
  )
  const digest = `~${createHash('sha256').update(key).digest('base64url')}`
  return prefixBytes + written + encodeKey(digest, buffer, prefixEnd + written)
}

function describeInvalidKey(key: unknown): string {
  return typeof key === 'string' ? 'an empty one' : key === null ? 'null' : `of type ${typeof key}`
}
