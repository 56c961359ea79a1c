/**
 * Computes what each node holds (replicas, primaries and bytes), and which replicas were copied to new nodes. The
 * inputs are the topology that clients receive and the entries that the benchmark stored.
 *
 * Byte counts include only keys and values.
 */

import { encodeKey, partitionOf } from '../../src/kernel/key.ts'
import type { Topology } from '../../src/topology/topology.ts'
import { keyOf } from './messages.ts'

export interface NodeLoad {
  readonly nodeId: string
  readonly copies: number
  readonly primaries: number
  readonly bytes: number
}

/** The number and total size of the partition replicas copied so far. */
export interface Moved {
  readonly copies: number
  readonly bytes: number
}

export class Holdings {
  /** The stored bytes in each partition of the default region. */
  readonly #bytes: Float64Array
  readonly #firstPartition: number
  #held: readonly ReadonlySet<string>[] = []
  #epoch = -1
  #copies = 0
  #copiedBytes = 0
  #lastCopyMs = 0

  constructor(topology: Topology, entries: number, valueBytes: number) {
    const region = topology.regions.find(({ name }) => name === 'default')
    const group = topology.groups.find(({ name }) => name === region?.group)
    if (region === undefined || group === undefined) throw new Error('there is no region default')
    this.#firstPartition = group.firstPartition
    this.#bytes = new Float64Array(group.partitionCount)
    const key = new Uint8Array(256)
    for (let index = 0; index < entries; index++) {
      const end = encodeKey(keyOf(index), key, 0)
      const at = partitionOf(key, 0, end, region.regionId, group.partitionCount)
      this.#bytes[at] = (this.#bytes[at] as number) + end + valueBytes
    }
    this.observe(topology, 0)
    this.restart()
  }

  get moved(): Moved {
    return { copies: this.#copies, bytes: this.#copiedBytes }
  }

  /** The total size of one copy of all entries. */
  get totalBytes(): number {
    return this.#bytes.reduce((sum, bytes) => sum + bytes, 0)
  }

  get partitions(): number {
    return this.#bytes.length
  }

  /** Resets the count of copied replicas. */
  restart(): void {
    this.#copies = 0
    this.#copiedBytes = 0
    this.#lastCopyMs = 0
  }

  /** The time at which the most recently copied replica became complete. */
  get lastCopyMs(): number {
    return this.#lastCopyMs
  }

  /** Counts the replicas that are new since the last call. */
  observe(topology: Topology, atMs: number): void {
    if (topology.epoch === this.#epoch) return
    this.#epoch = topology.epoch
    const held = this.#records(topology).map(
      ({ inSync }) => new Set(inSync.map((node) => topology.nodes[node]?.nodeId ?? '')),
    )
    held.forEach((nodes, at) => {
      for (const node of nodes) {
        if (this.#held[at]?.has(node) === true) continue
        this.#copies++
        this.#lastCopyMs = atMs
        this.#copiedBytes += this.#bytes[at] as number
      }
    })
    this.#held = held
  }

  /** Returns the replicas, primaries and bytes of each node that holds data. */
  loads(topology: Topology): NodeLoad[] {
    const loads = topology.nodes.map(({ nodeId }) => ({ nodeId, copies: 0, primaries: 0, bytes: 0 }))
    this.#records(topology).forEach(({ primary, inSync }, at) => {
      for (const node of inSync) {
        const load = loads[node]
        if (load === undefined) continue
        load.copies++
        load.bytes += this.#bytes[at] as number
        if (node === primary) load.primaries++
      }
    })
    return loads.filter(({ copies }) => copies > 0)
  }

  #records({ partitions }: Topology): Topology['partitions'] {
    return partitions.slice(this.#firstPartition, this.#firstPartition + this.#bytes.length)
  }
}
