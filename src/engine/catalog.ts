/**
 * Holds the regions and partitions of an engine. Callers identify a region by its id and a partition by its number,
 * whereas stored records use slots, which are indexes into the catalog's arrays.
 */

import type { EntryIndex } from './entry-table.ts'
import { broken, invariant } from './invariant.ts'
import type { KeyIndex } from './key-index.ts'
import type { MemoryLog } from './memory-log.ts'
import { Partition } from './partition.ts'
import { RECORD_SLOTS } from './record.ts'
import type { Region } from './region.ts'

const SLOTS_MAX = 0x1_0000
const PARTITION_NUMBER_MAX = 0xf_ffff

export class Catalog {
  /** The regions, indexed by slot. */
  readonly regions: Region[] = []
  /** The partitions, indexed by slot. A discarded partition keeps its slot until its entries are removed. */
  readonly partitions: (Partition | undefined)[] = []
  /**
   * Whether any partition ever had an entry with a grace period, an invalidated tag or an unfinished clear operation.
   * While this is false, reads check only the expiry time.
   */
  mayBeStale = false
  readonly #log: MemoryLog
  readonly #regionById: Map<number, Region> = new Map()
  readonly #partitionByNumber: (Partition | undefined)[] = []
  readonly #freeSlots: number[] = []
  /** The most recently looked-up region, cached because consecutive operations often use the same region. */
  #lastRegion: Region | undefined

  constructor(log: MemoryLog) {
    this.#log = log
  }

  /**
   * Adds a region in the next free slot.
   * @param create builds the region, given its slot
   */
  addRegion(regionId: number, create: (slot: number) => Region): void {
    invariant(!this.#regionById.has(regionId), `region ${regionId} exists already`)
    invariant(this.regions.length < SLOTS_MAX, 'too many regions')
    const region = create(this.regions.length)
    this.regions.push(region)
    this.#regionById.set(regionId, region)
  }

  findRegion(regionId: number): Region | undefined {
    return this.#regionById.get(regionId)
  }

  region(regionId: number): Region {
    if (this.#lastRegion?.id === regionId) return this.#lastRegion
    const region = this.#regionById.get(regionId)
    if (region === undefined) throw broken(`region ${regionId} does not exist`)
    this.#lastRegion = region
    return region
  }

  regionOf(e: EntryIndex): Region {
    return this.regions[this.#log.field(e, RECORD_SLOTS) & 0xffff] as Region
  }

  /** Adds an empty partition. @throws CacheError OVERLOADED */
  addPartition(partition: number, index: KeyIndex): void {
    invariant(this.findPartition(partition) === undefined, `partition ${partition} exists already`)
    invariant(partition >= 0 && partition <= PARTITION_NUMBER_MAX, `partition ${partition} is out of range`)
    const slot = this.#freeSlots.pop() ?? this.partitions.length
    invariant(slot < SLOTS_MAX, 'too many partitions')
    const added = new Partition(partition, slot, index.createDirectory())
    this.partitions[slot] = added
    while (this.#partitionByNumber.length <= partition) this.#partitionByNumber.push(undefined)
    this.#partitionByNumber[partition] = added
  }

  /**
   * Unregisters the partition, so that a new partition with the same number can be added. The old partition keeps its
   * place in `partitions` until `freeSlot` is called.
   */
  unregisterPartition(p: Partition): void {
    this.#partitionByNumber[p.number] = undefined
  }

  /**
   * Releases the partition's slot (its index in `partitions`) for reuse. The caller must have removed all entries of
   * the partition.
   */
  freeSlot(p: Partition): void {
    this.partitions[p.slot] = undefined
    this.#freeSlots.push(p.slot)
  }

  findPartition(partition: number): Partition | undefined {
    return this.#partitionByNumber[partition]
  }

  partition(partition: number): Partition {
    const p = this.#partitionByNumber[partition]
    if (p === undefined) throw broken(`partition ${partition} is not held here`)
    return p
  }

  partitionOf(e: EntryIndex): Partition {
    return this.partitions[this.#log.field(e, RECORD_SLOTS) >>> 16] as Partition
  }

  /** Returns the numbers of the partitions that this engine holds. */
  partitionNumbers(): number[] {
    return this.#partitionByNumber.flatMap((p) => (p === undefined ? [] : [p.number]))
  }
}
