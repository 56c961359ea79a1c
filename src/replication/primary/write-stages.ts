/**
 * Holds the large value of a write from its arrival at the primary until the write is ordered or refused.
 *
 * The members receive the value first (large-value-sender.ts). The write is ordered once so many of them hold the bytes
 * that its record, which only refers to them, can reach a quorum. The stage stays as long as the record is in the
 * backlog, so that other replicas can be supplied.
 *
 * A medium value travels with its record instead, so its write is ordered at once. That would delay small writes if the
 * streams of the log were full of such values: then it is sent first, too.
 */

import type { LargeValue } from '../../engine/engine.ts'
import type { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { LargeValueSender, StagedValue } from '../large-values/large-value-sender.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import type { Replica } from '../state/replicas/replica.ts'

export class WriteStages {
  readonly #largeValues: LargeValueSender
  readonly #log: ReplicationLog
  readonly #shipping: LogShipping

  constructor(largeValues: LargeValueSender, log: ReplicationLog, shipping: LogShipping) {
    this.#shipping = shipping
    this.#largeValues = largeValues
    this.#log = log
  }

  /**
   * Sends a large value to the replica's members. `ready` is called once enough of them hold it for the write to be
   * ordered, perhaps before this returns. Returns a function that cancels the transfer.
   * @throws CacheError OVERLOADED
   */
  begin(
    replica: Replica,
    value: LargeValue,
    ready: (staged: StagedValue | undefined, error: CacheError | undefined) => void,
  ): () => void {
    const members = replica.members.filter((one) => one.state !== 'needs-sync').map((one) => one.node)
    const nodes = this.#isCarried(value, members, replica.quorum - 1) ? [] : members
    let stageId = -1
    let early: { error: CacheError | undefined } | undefined
    const tell = (error: CacheError | undefined): void => {
      if (error === undefined) {
        ready({ stageId, value }, undefined)
        return
      }
      this.#largeValues.end(stageId)
      ready(undefined, error)
    }
    stageId = this.#largeValues.begin(value, nodes, Math.min(replica.quorum - 1, nodes.length), (error) => {
      if (stageId < 0) early = { error }
      else tell(error)
    })
    if (early !== undefined) tell((early as { error: CacheError | undefined }).error)
    return () => this.#largeValues.end(stageId)
  }

  /** The write was executed or refused. Ends its stage, unless a record refers to it. */
  end(staged: StagedValue): void {
    if (!this.#log.names(staged.stageId)) this.#largeValues.end(staged.stageId)
  }

  /** Whether the value is medium, and the logs of `needed` members have room for it. */
  #isCarried(value: LargeValue, members: readonly NodeIndex[], needed: number): boolean {
    const free = members.filter((node) => this.#shipping.hasRoom(node, value.totalBytes))
    return this.#log.isMedium(value) && free.length >= needed
  }
}
