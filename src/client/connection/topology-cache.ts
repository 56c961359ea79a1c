/**
 * Caches the last decoded topology. Every node pushes each change in the same bytes, so only the first copy is decoded,
 * which takes milliseconds with thousands of partitions. Partitions that did not change stay the same objects in the
 * next topology.
 */

import { decodeTopology } from '../../topology/codec.ts'
import type { Topology } from '../../topology/topology.ts'

export class TopologyCache {
  #bytes: Uint8Array | undefined
  #topology: Topology | undefined

  /** @throws CacheError PROTOCOL_ERROR when the bytes are not a consistent topology in a known format. */
  decode(bytes: Uint8Array): Topology {
    if (this.#topology !== undefined && this.#bytes !== undefined && Buffer.compare(this.#bytes, bytes) === 0)
      return this.#topology
    const topology = decodeTopology(bytes, this.#topology)
    this.#topology = topology
    // Copied, because the input is a view of a whole frame.
    this.#bytes = bytes.slice()
    return topology
  }
}
