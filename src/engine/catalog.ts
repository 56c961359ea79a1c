/** The regions and partitions of an engine. Callers name them by id and number, records by their slots. */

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
  /** By slot. */
  readonly regions: Region[] = []
  /** By slot. A partition that is no longer held keeps its slot until its entries are removed. */
  readonly partitions: (Partition | undefined)[] = []
  /** Whether any of them ever had a grace period, an invalidated tag or a pending clear. If not, reads look at the expiry only. */
  mayBeStale = false
  readonly #log: MemoryLog
  readonly #regionById: Map<number, Region> = new Map()
  readonly #partitionByNumber: (Partition | undefined)[] = []
  readonly #freeSlots: number[] = []
  /** The last region looked up. Consecutive operations often use the same one. */
  #lastRegion: Region | undefined

  constructor(log: MemoryLog) {
    this.#log = log
  }

  /** @param create gets the slot of the region */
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

  /** @throws CacheError OVERLOADED */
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

  /** The partition is no longer held, and its number may be added again. */
  giveUp(p: Partition): void {
    this.#partitionByNumber[p.number] = undefined
  }

  /** No record names the partition any more. */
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

  /** The numbers of the partitions held. */
  partitionNumbers(): number[] {
    return this.#partitionByNumber.flatMap((p) => (p === undefined ? [] : [p.number]))
  }
}
