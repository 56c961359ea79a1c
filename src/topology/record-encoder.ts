/**
 * Encodes successive topology records to the same bytes as `encodeTopology`, but faster. A commit changes few
 * partitions and seldom the ring, and unchanged parts keep their object identity (apply-change.ts). The bytes of these
 * parts are copied in bulk from the previous encoding. Writing each field would take ten times as long.
 *
 * Topologies may be encoded in any order, because a part that is a different object is always encoded again. The
 * encoder retains one record and the bytes of its partitions.
 */

import { ByteWriter } from '../kernel/bytes.ts'
import {
  type Audience,
  isWhole,
  writeClientTail,
  writeHead,
  writePartition,
  writeRing,
  writeTail,
} from './codec.ts'
import type { JobsRecord } from './jobs.ts'
import type { SecurityRecord } from './security-record.ts'
import type { PartitionRecord, RingRecord, Topology } from './topology.ts'

export class RecordEncoder {
  readonly #audience: Audience
  readonly #writer = new ByteWriter(4096)
  #ring: RingRecord | undefined
  #ringBytes: Uint8Array = new Uint8Array(0)
  #jobs: JobsRecord | undefined
  #security: SecurityRecord | undefined
  #alerts: Topology['alerts']
  #level: number | undefined
  #tailBytes: Uint8Array = new Uint8Array(0)
  #whole = false
  #partitions: readonly PartitionRecord[] = []
  /** The encoding of the previous topology. */
  #bytes: Uint8Array = new Uint8Array(0)
  /** The offsets of the partitions in `#bytes`. Partition `p` spans from `#bounds[p]` to `#bounds[p + 1]`. */
  #bounds = new Uint32Array(1)

  constructor(audience: Audience) {
    this.#audience = audience
  }

  /** Returns the same bytes as `encodeTopology`. */
  encode(topology: Topology): Uint8Array {
    const whole = isWhole(topology, this.#audience)
    if (whole !== this.#whole) this.#partitions = []
    this.#whole = whole
    const w = this.#writer
    writeHead(w, topology, this.#audience, whole ? this.#ringOf(topology.ring) : undefined)
    this.#writePartitions(w, topology.partitions)
    if (whole) w.raw(this.#tailOf(topology))
    else writeClientTail(w, topology)
    this.#bytes = w.toBytes()
    w.clear()
    return this.#bytes
  }

  #writePartitions(w: ByteWriter, partitions: readonly PartitionRecord[]): void {
    const before = this.#partitions
    const from = this.#bounds
    const bounds = new Uint32Array(partitions.length + 1)
    bounds[0] = w.length
    for (let p = 0; p < partitions.length;) {
      if (partitions[p] !== before[p]) {
        writePartition(w, partitions[p] as PartitionRecord, this.#whole)
        bounds[++p] = w.length
        continue
      }
      const first = p
      const start = from[first] as number
      const shift = w.length - start
      while (p < partitions.length && partitions[p] === before[p]) bounds[++p] = (from[p] as number) + shift
      w.raw(this.#bytes, start, from[p] as number)
    }
    this.#partitions = partitions
    this.#bounds = bounds
  }

  #tailOf(topology: Topology): Uint8Array {
    const { jobs, security, alerts, featureLevel } = topology
    if (
      jobs !== this.#jobs ||
      security !== this.#security ||
      alerts !== this.#alerts ||
      featureLevel !== this.#level
    ) {
      const w = new ByteWriter(4096)
      writeTail(w, topology)
      this.#tailBytes = w.toBytes()
      this.#jobs = jobs
      this.#security = security
      this.#alerts = alerts
      this.#level = featureLevel
    }
    return this.#tailBytes
  }

  #ringOf(ring: RingRecord): Uint8Array {
    if (ring !== this.#ring) {
      const w = new ByteWriter(4096)
      writeRing(w, ring)
      this.#ringBytes = w.toBytes()
      this.#ring = ring
    }
    return this.#ringBytes
  }
}
