/**
 * Hashes the topology record. Different hashes at the same epoch on two nodes indicate a bug, which the nodes report.
 *
 * From feature level 4 on, the hash is computed from cached hashes of the record's parts, so the cost of hashing the
 * next record is proportional to the changes. Earlier levels hash the whole encoded record.
 */

import { ByteWriter } from '../kernel/bytes.ts'
import { xxh32 } from '../kernel/hash.ts'
import {
  encodeTopology,
  type HeadPart,
  writeHeadPart,
  writePartition,
  writeStart,
} from '../topology/codec.ts'
import { isSupported, levelOf } from '../topology/feature-levels/features.ts'
import type { PartitionRecord, Topology } from '../topology/topology.ts'

const SEED_LOW = 0x5eed_0002
const SEED_HIGH = 0x5eed_0001
const HEAD_PARTS: readonly HeadPart[] = ['voters', 'ring', 'nodes', 'groups', 'regions', 'jobs']

interface Hash {
  readonly low: number
  readonly high: number
}

export class RecordHasher {
  readonly #encode: (topology: Topology) => Uint8Array
  readonly #w = new ByteWriter(4096)
  readonly #parts = new Map<HeadPart, { readonly part: unknown; readonly hash: Hash }>()
  #level = 0
  #partitions: readonly PartitionRecord[] = []
  /** The low and high words of each partition's hash. `#low` and `#high` are their sums over all partitions. */
  #lows = new Uint32Array(0)
  #highs = new Uint32Array(0)
  #low = 0
  #high = 0

  /** @param encode encodes a topology record in the format that nodes use */
  constructor(encode: (topology: Topology) => Uint8Array = (topology) => encodeTopology(topology, 'node')) {
    this.#encode = encode
  }

  /** Returns the 64-bit hash of the topology as 16 hex digits. */
  hash(topology: Topology): string {
    if (!isSupported(topology, 'recordInParts')) return hexOf(hashOf(this.#encode(topology)))
    const level = levelOf(topology)
    // Drop the cached hashes when the feature level changes, because the level determines how the parts are encoded.
    if (level !== this.#level) this.#parts.clear()
    this.#level = level
    const parts = HEAD_PARTS.map((name) => this.#partHash(name, topology))
    if (isSupported(topology, 'security')) parts.push(this.#partHash('security', topology))
    if (topology.alerts !== undefined) parts.push(this.#partHash('alerts', topology))
    this.#updatePartitionHashes(topology.partitions)
    const w = this.#w
    w.clear()
    w.varint(level)
    writeStart(w, topology)
    w.varint(topology.partitions.length)
    for (const { low, high } of [...parts, { low: this.#low, high: this.#high }]) {
      w.uint32(low)
      w.uint32(high)
    }
    return hexOf(hashOf(w.toBytes()))
  }

  #partHash(name: HeadPart, topology: Topology): Hash {
    const part = topology[name]
    const known = this.#parts.get(name)
    if (known !== undefined && known.part === part) return known.hash
    const w = this.#w
    w.clear()
    writeHeadPart(w, name, topology)
    const hash = hashOf(w.toBytes())
    this.#parts.set(name, { part, hash })
    return hash
  }

  /** Updates the sum of the partition hashes, rehashing only the partition records that have changed. */
  #updatePartitionHashes(partitions: readonly PartitionRecord[]): void {
    if (partitions.length !== this.#partitions.length) {
      this.#lows = new Uint32Array(partitions.length)
      this.#highs = new Uint32Array(partitions.length)
      this.#low = 0
      this.#high = 0
      this.#partitions = []
    }
    const w = this.#w
    for (let p = 0; p < partitions.length; p++) {
      const record = partitions[p] as PartitionRecord
      if (record === this.#partitions[p]) continue
      w.clear()
      w.varint(p)
      writePartition(w, record, true)
      const { low, high } = hashOf(w.toBytes())
      this.#low = (this.#low + low - (this.#lows[p] as number)) >>> 0
      this.#high = (this.#high + high - (this.#highs[p] as number)) >>> 0
      this.#lows[p] = low
      this.#highs[p] = high
    }
    this.#partitions = partitions
  }
}

function hashOf(bytes: Uint8Array): Hash {
  return {
    low: xxh32(bytes, 0, bytes.length, SEED_LOW) >>> 0,
    high: xxh32(bytes, 0, bytes.length, SEED_HIGH) >>> 0,
  }
}

function hexOf({ low, high }: Hash): string {
  return high.toString(16).padStart(8, '0') + low.toString(16).padStart(8, '0')
}
