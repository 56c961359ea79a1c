/**
 * The committed topology and its latest changes. Each epoch results from the one before by a decided list of changes.
 * Every node applies the lists to its own copy. The hash in each list shows whether all nodes arrive at the same
 * record.
 *
 * The last few values are kept for nodes that missed some. A node that missed more gets the whole record.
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
 * - `learned`: it is the next epoch.
 * - `known`: it was known already.
 * - `gap`: epochs before it are missing.
 * - `contradiction`: applying it gives another record here than at its proposer.
 */
export type Learning = 'learned' | 'known' | 'gap' | 'contradiction'

/** What a value makes of the known record. */
interface Applied {
  readonly bytes: Uint8Array
  readonly value: DecidedValue
  /** Undefined: another record than at its proposer. */
  readonly next: Topology | undefined
}

const VALUES_KEPT = 256
const VALUE_BYTES_KEPT = 1024 * 1024

export class TopologyLog {
  readonly #encoder = new RecordEncoder('node')
  readonly #hasher = new RecordHasher((topology) => this.#encoder.encode(topology))
  #topology: Topology | undefined
  /** Undefined until it is needed. */
  #encoded: Uint8Array | undefined
  #hash = ''
  #values: LearnedValue[] = []
  #valueBytes = 0
  /** The last decided value, decoded. */
  #last: DecidedValue | undefined
  /** A voter needs this when it accepts a value, and again when it learns it. */
  #applied: Applied | undefined

  get topology(): Topology | undefined {
    return this.#topology
  }

  /** 0: none is known. */
  get epoch(): number {
    return this.#topology?.epoch ?? 0
  }

  /** The record as nodes hold it. */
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

  /** The hash of a successor of the known record. */
  hashOf(topology: Topology): string {
    return this.#hasher.hash(topology)
  }

  /** The next record, should this value be decided. Undefined if it is malformed, or does not fit the known record. */
  successor(bytes: Uint8Array): Topology | undefined {
    try {
      return this.#topology && this.#apply(this.#topology, bytes).next
    } catch (error) {
      if (error instanceof CacheError) return undefined
      throw error
    }
  }

  /** @throws CacheError PROTOCOL_ERROR if the value is malformed. */
  learn(slot: number, bytes: Uint8Array): Learning {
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
   * Replaces the known record with a whole one.
   * @returns false if it is not newer.
   */
  replace(topology: Topology): boolean {
    if (topology.epoch <= this.epoch) return false
    this.#set(topology, this.hashOf(topology))
    this.#values = []
    this.#valueBytes = 0
    this.#last = undefined
    return true
  }

  /** The values after `epoch`. Undefined if they are no longer kept. */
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
