/**
 * When the topology changes, every node sends the client an identical encoding of it. Decoding takes milliseconds with
 * thousands of partitions, so this cache decodes the first message and reuses the result for the others. A new topology
 * shares the objects of unchanged partitions with the previous one.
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
