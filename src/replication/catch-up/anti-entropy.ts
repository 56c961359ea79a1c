/**
 * Compares replicas at the same sequence, a few partitions at a time, each about every 30 seconds (docs/internals/replication.md,
 * "Anti-entropy"). A difference is a bug: it is counted and logged, and the replica leaves the in-sync set until its
 * differing buckets are copied again.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import {
  COMPARES_PER_FRAME,
  type Compare,
  type Compared,
  CompareStatus,
  encodeCompare,
  encodeCompared,
} from '../../wire/replica-frames.ts'
import type { LogSender } from '../followers/log-sender.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { NodeState } from '../state/node-state.ts'
import { differing } from '../state/replicas/digests.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface AntiEntropyParts extends NodeState {
  readonly shipping: LogShipping
}

const COMPARE_EVERY_MS = 30_000

export class AntiEntropy {
  readonly #parts: AntiEntropyParts
  #next = 0
  /** Comparisons that were answered. */
  compared = 0

  constructor(parts: AntiEntropyParts) {
    this.#parts = parts
  }

  /** Compares as many of this node's partitions as are due in `elapsedMs`, and sends them grouped by member. */
  tick(primaries: readonly Replica[], elapsedMs: number): void {
    if (primaries.length === 0) return
    const count = Math.min(primaries.length, Math.ceil((primaries.length * elapsedMs) / COMPARE_EVERY_MS))
    const compares = new Map<LogSender, Compare[]>()
    for (let i = 0; i < count; i++) {
      this.#next = (this.#next + 1) % primaries.length
      this.#collect(primaries[this.#next] as Replica, compares)
    }
    for (const [peer, list] of compares) {
      for (let at = 0; at < list.length; at += COMPARES_PER_FRAME)
        peer.send(encodeCompare(list.slice(at, at + COMPARES_PER_FRAME)))
    }
  }

  #collect(replica: Replica, compares: Map<LogSender, Compare[]>): void {
    for (const member of replica.members) {
      if (member.state !== 'replicating') continue
      const peer = this.#parts.shipping.peer(member.node)
      peer?.flush()
      // The comparison is sent in order with the log, so all records must have been sent before it.
      if (peer === undefined || member.sent !== replica.lastSequence) continue
      const { partition, partitionEpoch, lastSequence } = replica
      const digests = this.#parts.engine.digest(partition)
      const list = compares.get(peer) ?? []
      compares.set(peer, list)
      list.push({ partition, partitionEpoch, lastSequence, digests })
    }
  }

  /** A follower's answer to its primary. */
  answer(from: NodeIndex, compares: readonly Compare[]): Uint8Array {
    return encodeCompared(compares.map((compare) => this.#compared(from, compare)))
  }

  #compared(from: NodeIndex, compare: Compare): Compared {
    const { partition, partitionEpoch, lastSequence } = compare
    const replica = this.#parts.replicas.get(partition)
    const name = { partition, partitionEpoch, lastSequence }
    const isAlike =
      replica?.role === 'backup' &&
      replica.primary === from &&
      replica.partitionEpoch === partitionEpoch &&
      replica.lastSequence === lastSequence
    if (!isAlike) return { ...name, status: CompareStatus.elsewhere, low: 0, high: 0 }
    const { low, high } = differing(compare.digests, this.#parts.engine.digest(partition))
    return {
      ...name,
      status: low === 0 && high === 0 ? CompareStatus.equal : CompareStatus.differs,
      low,
      high,
    }
  }

  answered(node: NodeIndex, compared: Compared): void {
    if (compared.status === CompareStatus.elsewhere) return
    this.compared++
    if (compared.status !== CompareStatus.differs) return
    const replica = this.#parts.replicas.get(compared.partition)
    const member = replica?.member(node)
    if (replica === undefined || member === undefined || replica.partitionEpoch !== compared.partitionEpoch)
      return
    this.#parts.faults.differs(replica, member, bits(compared.low) + bits(compared.high))
  }
}

function bits(word: number): number {
  let count = 0
  for (let left = word; left !== 0; left &= left - 1) count++
  return count
}
