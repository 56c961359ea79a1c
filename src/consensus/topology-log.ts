/**
 * Holds the committed topology and its latest changes. Each epoch results from applying a decided list of changes to
 * the previous epoch. Every node applies the lists to its own copy, and a hash in each list shows whether all nodes
 * arrive at the same topology record.
 *
 * The most recent decided values are kept for nodes that missed them. A node that is further behind gets the whole
 * record.
 */

import { CacheError } from '../kernel/errors.ts'
import { RecordEncoder } from '../topology/record-encoder.ts'
import type { Topology } from '../topology/topology.ts'
import { applyValue, type DecidedValue, decodeValue } from './decided-value.ts'
import { RecordHasher } from './record-hash.ts'

export interface LearnedValue {
  readonly slot: number
  readonly value: Uint8Array
}

/**
 * The result of passing a decided value to `TopologyLog.learn`.
 * - `learned`: the value produced the next epoch.
 * - `known`: the value's epoch was already known.
 * - `gap`: earlier epochs are missing.
 * - `contradiction`: the value produces a different record on this node than on its proposer.
 */
export type LearnResult = 'learned' | 'known' | 'gap' | 'contradiction'

/** The result of applying a consensus value to the current topology record. */
interface Applied {
  readonly bytes: Uint8Array
  readonly value: DecidedValue
  /** The resulting topology, or undefined if it differs from the topology that the proposer computed. */
  readonly next: Topology | undefined
}

const VALUES_KEPT = 256
const VALUE_BYTES_KEPT = 1024 * 1024

export class TopologyLog {
  readonly #encoder = new RecordEncoder('node')
  readonly #hasher = new RecordHasher((topology) => this.#encoder.encode(topology))
  #topology: Topology | undefined
  /** The encoded topology, which is computed on first use. */
  #encoded: Uint8Array | undefined
  #hash = ''
  #values: LearnedValue[] = []
  #valueBytes = 0
  /** The last decided value, decoded. */
  #last: DecidedValue | undefined
  /**
   * The cached result of the latest `#apply`. A voter needs the result when it accepts a value, and again when it
   * learns that the value is decided.
   */
  #applied: Applied | undefined

  get topology(): Topology | undefined {
    return this.#topology
  }

  /** The epoch of the current topology, or 0 if no topology is known. */
  get epoch(): number {
    return this.#topology?.epoch ?? 0
  }

  /** The current topology, encoded in full for other nodes. Clients receive a shorter encoding. */
  get encoded(): Uint8Array {
    if (this.#topology === undefined) return new Uint8Array(0)
    this.#encoded ??= this.#encoder.encode(this.#topology)
    return this.#encoded
  }

  get hash(): string {
    return this.#hash
  }

  get last(): DecidedValue | undefined {
    return this.#last
  }

  /** Returns the hash of a topology for a later epoch than the current one. */
  hashOf(topology: Topology): string {
    return this.#hasher.hash(topology)
  }

  /**
   * Returns the topology that would result if the value were decided. Returns undefined if the value is malformed or
   * does not fit the current topology.
   */
  successor(bytes: Uint8Array): Topology | undefined {
    try {
      return this.#topology && this.#apply(this.#topology, bytes).next
    } catch (error) {
      if (error instanceof CacheError) return undefined
      throw error
    }
  }

  /**
   * Applies the value that was decided for `slot`, if that slot is the next epoch.
   * @throws CacheError PROTOCOL_ERROR if the value is malformed
   */
  learn(slot: number, bytes: Uint8Array): LearnResult {
    const topology = this.#topology
    if (topology === undefined || slot > this.epoch + 1) return 'gap'
    if (slot <= this.epoch) return 'known'
    const { value, next } = this.#apply(topology, bytes)
    if (next === undefined) return 'contradiction'
    this.#set(next, value.hash)
    this.#last = value
    this.#values.push({ slot, value: bytes })
    this.#valueBytes += bytes.length
    while (this.#values.length > VALUES_KEPT || this.#valueBytes > VALUE_BYTES_KEPT)
      this.#valueBytes -= this.#values.shift()?.value.length ?? 0
    return 'learned'
  }

  /**
   * Replaces the current topology with a complete record.
   * @returns false if the given record is not newer than the current record
   */
  replace(topology: Topology): boolean {
    if (topology.epoch <= this.epoch) return false
    this.#set(topology, this.hashOf(topology))
    this.#values = []
    this.#valueBytes = 0
    this.#last = undefined
    return true
  }

  /** Returns the values decided after `epoch`, or undefined if they are no longer kept. */
  since(epoch: number): readonly LearnedValue[] | undefined {
    if (epoch >= this.epoch) return []
    const first = this.#values.findIndex((one) => one.slot === epoch + 1)
    return first < 0 ? undefined : this.#values.slice(first)
  }

  #apply(topology: Topology, bytes: Uint8Array): Applied {
    const known = this.#applied
    if (known !== undefined && (known.bytes === bytes || Buffer.compare(known.bytes, bytes) === 0))
      return known
    const value = decodeValue(bytes)
    const next = applyValue(topology, value)
    const fits = next.epoch === topology.epoch + 1 && this.hashOf(next) === value.hash
    this.#applied = { bytes, value, next: fits ? next : undefined }
    return this.#applied
  }

  #set(topology: Topology, hash: string): void {
    this.#applied = undefined
    this.#topology = topology
    this.#encoded = undefined
    this.#hash = hash
  }
}
