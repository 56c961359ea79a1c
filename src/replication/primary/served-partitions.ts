/**
 * Partitions that this node served under the epochs that a client named. All searches that name the same share one list.
 *
 * Hundreds of partitions have few different in-sync sets. So a search asks one *sample* of each `Replica.standing` whether
 * it can take a write, and whether a round confirms it. The samples are chosen again after any replica has changed.
 */

import { type AskedPartition, CoveredList } from '../../wire/searches.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { ReplicaTable } from '../state/replicas/replica-table.ts'

export interface ServedPartition extends AskedPartition {
  readonly replica: Replica
}

export class ServedPartitions {
  /** Ascending. */
  readonly all: readonly ServedPartition[]
  /** The same without objects, each of which would miss the CPU cache. */
  readonly numbers: Int32Array
  readonly #replicas: ReplicaTable
  readonly #byNumber = new Map<number, ServedPartition>()
  #samples: readonly ServedPartition[] = []
  /** `ReplicaTable.standings` when the samples were chosen. */
  #standings = -1
  #covered: CoveredList | undefined

  constructor(all: readonly ServedPartition[], replicas: ReplicaTable) {
    this.all = all
    this.numbers = Int32Array.from(all, ({ partition }) => partition)
    this.#replicas = replicas
    for (const one of all) this.#byNumber.set(one.partition, one)
  }

  /** One partition of each standing, and one of those that are no longer served. */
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

  filter(keeps: (one: ServedPartition) => boolean): ServedPartitions {
    return new ServedPartitions(this.all.filter(keeps), this.#replicas)
  }

  /** The answer of a search that covers them all. */
  encode(found: readonly number[]): Uint8Array {
    this.#covered ??= new CoveredList(this.all)
    return this.#covered.encode(found)
  }
}

/** Whether this node still serves the partition under that epoch. */
export function isServed({ replica, partitionEpoch }: ServedPartition): boolean {
  return replica.role === 'primary' && replica.partitionEpoch === partitionEpoch
}
