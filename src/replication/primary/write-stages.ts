/**
 * Holds the large value of a write, as a *stage*, from its arrival at the primary until the write is logged or refused.
 *
 * The log record only refers to the value, so the followers receive the value first (large-value-sender.ts). The write
 * is logged once a quorum holds the value. The stage then stays while the record is in the backlog (the buffer of
 * recent records), because lagging replicas may still need it.
 *
 * A value of medium size is sent on the log stream with its record, so its write is logged at once. If the log streams
 * are already full of such values, it is sent ahead like a large value, so that it does not delay small writes.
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
   * Sends a large value to the followers. `onReady` is called once enough of them hold it for the write to be logged,
   * perhaps before this returns. Returns a function that cancels the transfer.
   * @throws CacheError OVERLOADED
   */
  begin(
    replica: Replica,
    value: LargeValue,
    onReady: (staged: StagedValue | undefined, error: CacheError | undefined) => void,
  ): () => void {
    const members = replica.members
      .filter((member) => member.state !== 'needs-sync')
      .map((member) => member.node)
    const recipients = this.#isSentWithRecord(value, members, replica.quorum - 1) ? [] : members
    let stageId = -1
    let synchronousResult: { error: CacheError | undefined } | undefined
    const finish = (error: CacheError | undefined): void => {
      if (error === undefined) {
        onReady({ stageId, value }, undefined)
        return
      }
      this.#largeValues.end(stageId)
      onReady(undefined, error)
    }
    stageId = this.#largeValues.begin(
      value,
      recipients,
      Math.min(replica.quorum - 1, recipients.length),
      (error) => {
        if (stageId < 0) synchronousResult = { error }
        else finish(error)
      },
    )
    if (synchronousResult !== undefined)
      finish((synchronousResult as { error: CacheError | undefined }).error)
    return () => this.#largeValues.end(stageId)
  }

  /** Ends the stage of a write that was executed or refused, unless a log record refers to it. */
  end(staged: StagedValue): void {
    if (!this.#log.refersToStage(staged.stageId)) this.#largeValues.end(staged.stageId)
  }

  /** Whether the value is sent with its record: it is of medium size, and `needed` log streams have room for it. */
  #isSentWithRecord(value: LargeValue, members: readonly NodeIndex[], needed: number): boolean {
    const nodesWithRoom = members.filter((node) => this.#shipping.hasRoom(node, value.totalBytes))
    return this.#log.isMedium(value) && nodesWithRoom.length >= needed
  }
}
