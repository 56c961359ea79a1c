/**
 * A simple reference model of the engine, with which the property test compares the real engine. The model uses a `Map`
 * of objects, an ordered `Map` per region, and linear scans for everything else.
 */

export interface NaiveEntry {
  readonly id: string
  readonly partition: number
  readonly regionId: number
  readonly key: Buffer
  readonly hash: number
  /** The index of this entry in the real engine. */
  number: number
  value: Buffer
  codec: number
  epoch: number
  sequence: number
  /** The entry's epoch and sequence at the time when its value was written. */
  readonly valueVersion?: readonly [number, number]
  createdAtMs: number
  /** The time of the last read, as far as the engine has noted it. */
  usedMs?: number
  /** Whether the entry was in an LRU region before a takeover, and has not been used since. */
  isFromBeforeTakeover?: boolean
  /** Names the batch in which the entry was last inherited. */
  batch?: string
  expiresAtMs: number
  graceMs: number
  tags: Buffer
  tagCount: number
  /**
   * Whether the entry is scheduled for expiry, so that `expireDue` must pass it to the callback once it has expired.
   */
  scheduled: boolean
}

export interface NaiveRegion {
  readonly touchMoves: boolean
  budgetBytes: number
  budgetEntries: number
  bytes: number
  /** The region's entries in primary partitions, in the order in which they were added or last used. */
  order: Map<string, NaiveEntry>
  /** The ids of the entries that have not been used since this node became the primary of their partition. */
  readonly inherited: Set<string>
}

export class NaiveCache {
  readonly entries: Map<string, NaiveEntry> = new Map()
  readonly regions: Map<number, NaiveRegion> = new Map()
  readonly #byPartition: Map<number, Set<NaiveEntry>> = new Map()
  /** Maps each partition number to whether this node is its primary. */
  readonly partitions: Map<number, boolean> = new Map()
  readonly readPartitions: Set<number> = new Set()

  region(id: number): NaiveRegion {
    return this.regions.get(id) as NaiveRegion
  }

  ofPartition(partition: number): NaiveEntry[] {
    return [...(this.#byPartition.get(partition) ?? [])]
  }

  put(entry: NaiveEntry): void {
    const old = this.entries.get(entry.id)
    if (old !== undefined) this.remove(old)
    this.entries.set(entry.id, entry)
    const neighbours = this.#byPartition.get(entry.partition) ?? new Set()
    this.#byPartition.set(entry.partition, neighbours.add(entry))
    if (this.partitions.get(entry.partition)) this.#link(entry)
  }

  remove(entry: NaiveEntry): void {
    if (this.partitions.get(entry.partition)) this.#unlink(entry)
    this.entries.delete(entry.id)
    this.#byPartition.get(entry.partition)?.delete(entry)
  }

  touch(entry: NaiveEntry): void {
    const region = this.region(entry.regionId)
    if (!region.touchMoves || !this.partitions.get(entry.partition)) return
    forget(region, entry)
    region.order.set(entry.id, entry)
  }

  setExpiry(entry: NaiveEntry, expiresAtMs: number): void {
    entry.expiresAtMs = expiresAtMs
    entry.scheduled = expiresAtMs !== 0 && this.partitions.get(entry.partition) === true
  }

  /** @param batchEnds the hashes at which the engine's batches of a takeover end. Each batch is sorted by itself. */
  setPrimary(partition: number, primary: boolean, batchEnds: readonly number[]): void {
    if (this.partitions.get(partition) === primary) return
    const entries = this.ofPartition(partition)
    for (const entry of entries)
      entry.batch = `${partition}:${batchEnds.find((end) => entry.hash >>> 0 < end)}`
    const usedMs = (entry: NaiveEntry): number =>
      this.readPartitions.has(partition) && this.region(entry.regionId).touchMoves ? timeOf(entry) : 0
    entries.sort(
      (a, b) => usedMs(a) - usedMs(b) || a.epoch - b.epoch || a.sequence - b.sequence || a.hash - b.hash,
    )
    for (const id of new Set(primary ? entries.map(({ regionId }) => regionId) : [])) {
      const { order, inherited, touchMoves } = this.region(id)
      if (touchMoves && inherited.size === 0)
        for (const entry of order.values()) entry.isFromBeforeTakeover = true
    }
    for (const entry of entries) primary ? this.#inherit(entry) : this.#unlink(entry)
    this.partitions.set(partition, primary)
  }

  due(nowMs: number): NaiveEntry[] {
    return [...this.entries.values()].filter((entry) => entry.scheduled && entry.expiresAtMs <= nowMs)
  }

  victim(regionId: number): NaiveEntry | undefined {
    const { order, inherited } = this.region(regionId)
    // The candidates are the first of the node's own entries, and the first inherited entry of each batch.
    const firsts = new Map<string | undefined, NaiveEntry>()
    for (const entry of order.values()) {
      const list = inherited.has(entry.id) ? entry.batch : 'own'
      if (!firsts.has(list)) firsts.set(list, entry)
      if (inherited.size === 0) break
    }
    const own = firsts.get('own')
    if (own?.isFromBeforeTakeover) {
      const earliestMs = timeOf(own) - Math.floor((timeOf(own) - own.createdAtMs) / 2048)
      if ([...firsts.values()].every((first) => first === own || earliestMs < timeOf(first))) return own
    }
    return [...firsts.values()].sort((a, b) => timeOf(a) - timeOf(b) || a.number - b.number)[0]
  }

  overBudget(regionId: number): boolean {
    const { budgetBytes, budgetEntries, bytes, order } = this.region(regionId)
    return (budgetBytes > 0 && bytes > budgetBytes) || (budgetEntries > 0 && order.size > budgetEntries)
  }

  #inherit(entry: NaiveEntry): void {
    const region = this.region(entry.regionId)
    region.inherited.add(entry.id)
    this.#link(entry)
  }

  #link(entry: NaiveEntry): void {
    const region = this.region(entry.regionId)
    region.order.set(entry.id, entry)
    region.bytes += costOf(entry)
    entry.scheduled = entry.expiresAtMs !== 0
  }

  #unlink(entry: NaiveEntry): void {
    const region = this.region(entry.regionId)
    forget(region, entry)
    region.bytes -= costOf(entry)
    entry.scheduled = false
  }
}

const timeOf = (entry: NaiveEntry): number => entry.usedMs ?? entry.createdAtMs

function forget({ order, inherited }: NaiveRegion, entry: NaiveEntry): void {
  order.delete(entry.id)
  inherited.delete(entry.id)
  entry.isFromBeforeTakeover = false
}

/** Returns the bytes that an entry counts towards a budget, computed from the documented memory layout. */
export function costOf(entry: NaiveEntry): number {
  return recordBytesOf(entry) + 24 + heldBytesOf(entry.value.length)
}

export function recordBytesOf(entry: NaiveEntry): number {
  const inline = entry.value.length > 65_536 ? 4 : entry.value.length
  const body = entry.key.length + entry.tags.length + inline
  return 32 + (entry.graceMs === 0 ? 0 : 8) + Math.ceil(body / 4) * 4
}

/** Returns the memory that a large value occupies: whole blocks of 64 KiB, plus blocks of 8 KiB for the remainder. */
function heldBytesOf(valueBytes: number): number {
  if (valueBytes <= 65_536) return 0
  const full = Math.floor(valueBytes / 65_536)
  return full * 65_536 + Math.ceil((valueBytes - full * 65_536) / 8192) * 8192
}
