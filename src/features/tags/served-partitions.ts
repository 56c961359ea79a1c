/**
 * A search is a request that visits many partitions, each named by the client with its epoch. This class lists those
 * that this node served as primary in that epoch. Searches that name the same partitions share one instance.
 *
 * A search must check that each partition can take a write, and that a quorum has confirmed its primary. The result is
 * the same for all partitions with the same *standing* (`Replica.groupingKey`), a summary of the replica's state and
 * its in-sync set. Hundreds of partitions have only a few standings, so a search checks one *sample* partition of each.
 */

import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { ReplicaTable } from '../../replication/state/replicas/replica-table.ts'
import { type AskedPartition, CoveredList } from '../../wire/searches.ts'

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
  /** The value of the change counter `ReplicaTable.stateVersion` when the samples were chosen. */
  #sampledAtChangeCount = -1
  #answerEncoder: CoveredList | undefined

  constructor(all: readonly ServedPartition[], replicas: ReplicaTable) {
    this.all = all
    this.numbers = Int32Array.from(all, ({ partition }) => partition)
    this.#replicas = replicas
    for (const served of all) this.#byNumber.set(served.partition, served)
  }

  /**
   * Returns one partition for each distinct `Replica.groupingKey`, plus one partition that is no longer served, if
   * there is any. Partitions with equal keys pass or fail a search's checks together, so checking one is enough.
   */
  get samples(): readonly ServedPartition[] {
    if (this.#sampledAtChangeCount !== this.#replicas.stateVersion) {
      this.#sampledAtChangeCount = this.#replicas.stateVersion
      const byStanding = new Map<string | undefined, ServedPartition>()
      for (const served of this.all)
        byStanding.set(isServed(served) ? served.replica.groupingKey : undefined, served)
      this.#samples = [...byStanding.values()]
    }
    return this.#samples
  }

  get(partition: number): ServedPartition | undefined {
    return this.#byNumber.get(partition)
  }

  filter(isWanted: (served: ServedPartition) => boolean): ServedPartitions {
    return new ServedPartitions(this.all.filter(isWanted), this.#replicas)
  }

  /**
   * Encodes the answer of a search that has covered all these partitions, with matches in those of `matchedPartitions`.
   */
  encode(matchedPartitions: readonly number[]): Uint8Array {
    this.#answerEncoder ??= new CoveredList(this.all)
    return this.#answerEncoder.encode(matchedPartitions)
  }
}

/** Whether this node is still primary of the partition, in the epoch that the client named. */
export function isServed({ replica, partitionEpoch }: ServedPartition): boolean {
  return replica.role === 'primary' && replica.partitionEpoch === partitionEpoch
}
