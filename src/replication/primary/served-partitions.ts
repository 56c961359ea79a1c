/**
 * The partitions of a search (a request that visits many partitions) that this node served under the epochs which the
 * client named. Searches that name the same partitions and epochs share one instance.
 *
 * Hundreds of partitions have only a few different in-sync sets. Partitions with the same `Replica.standing` agree on
 * whether they can take a write, and on whether a quorum has confirmed their primary. So a search checks only one
 * *sample* of each standing. The samples are chosen again after any replica has changed.
 */

import { type AskedPartition, CoveredList } from '../../wire/searches.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { ReplicaTable } from '../state/replicas/replica-table.ts'

export interface ServedPartition extends AskedPartition {
  readonly replica: Replica
}

export class ServedPartitions {
  /** The partitions, in ascending order. */
  readonly all: readonly ServedPartition[]
  /** The numbers of the partitions in `all`. Scanning them avoids a CPU cache miss for each object. */
  readonly numbers: Int32Array
  readonly #replicas: ReplicaTable
  readonly #byNumber = new Map<number, ServedPartition>()
  #samples: readonly ServedPartition[] = []
  /** The value of the change counter `ReplicaTable.standings` when the samples were chosen. */
  #standings = -1
  #covered: CoveredList | undefined

  constructor(all: readonly ServedPartition[], replicas: ReplicaTable) {
    this.all = all
    this.numbers = Int32Array.from(all, ({ partition }) => partition)
    this.#replicas = replicas
    for (const one of all) this.#byNumber.set(one.partition, one)
  }

  /** One partition of each standing, plus one partition that is no longer served, if there is any. */
  get samples(): readonly ServedPartition[] {
    if (this.#standings !== this.#replicas.standings) {
      this.#standings = this.#replicas.standings
      const byStanding = new Map<string | undefined, ServedPartition>()
      for (const one of this.all) byStanding.set(isServed(one) ? one.replica.standing : undefined, one)
      this.#samples = [...byStanding.values()]
    }
    return this.#samples
  }

  get(partition: number): ServedPartition | undefined {
    return this.#byNumber.get(partition)
  }

  filter(isWanted: (one: ServedPartition) => boolean): ServedPartitions {
    return new ServedPartitions(this.all.filter(isWanted), this.#replicas)
  }

  /** Encodes the answer of a search that has covered all these partitions, with matches in those of `found`. */
  encode(found: readonly number[]): Uint8Array {
    this.#covered ??= new CoveredList(this.all)
    return this.#covered.encode(found)
  }
}

/** Whether this node still serves the partition under that epoch. */
export function isServed({ replica, partitionEpoch }: ServedPartition): boolean {
  return replica.role === 'primary' && replica.partitionEpoch === partitionEpoch
}
