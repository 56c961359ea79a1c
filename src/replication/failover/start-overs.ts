/**
 * Decides which entries a partition keeps when it *starts over*, that is, when one node continues it after too many
 * replicas were lost (docs/internals/replication/recovery.md, "What a partition keeps").
 *
 * The copy that it continues with may lack acknowledged writes, and so hold values that were replaced or removed. The
 * first log record of the new primary therefore clears every region without `keepAfterLoss`, unless the copy is known
 * to be *current*: to hold every acknowledged write (R176). Hidden regions, such as pending writes, are never cleared.
 *
 * Snapshots are known to be current only after an orderly stop, so this class also tracks what the last snapshot of
 * this process holds. Its memory is two small records for each partition.
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { PartitionRecord } from '../../topology/topology.ts'
import type { NodeState } from '../state/node-state.ts'
import type { LogEnd } from '../state/replicas/log-end.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { CompleteCopy } from '../state/replicas/spare-copies.ts'

/** Entries that this node has removed, because the copies with which their partitions started over may be outdated. */
export interface Emptying {
  /** Where the copies came from. */
  readonly source: CompleteCopy['source']
  readonly partitions: number
  readonly entries: number
  readonly regions: readonly string[]
}

interface StartOver {
  /** The partition epoch at which the partition started over on this node. */
  readonly recoveredAt: number
  readonly source: CompleteCopy['source']
  readonly isCurrent: boolean
}

export class StartOvers {
  readonly #node: NodeState
  readonly #onEmptied: ((emptying: Emptying) => void) | undefined
  readonly #startOvers = new Map<number, StartOver>()
  /** Where the log of each partition ended in the last snapshot of this process. */
  readonly #savedEnds = new Map<number, LogEnd>()
  readonly #unreported = new Map<Emptying['source'], Emptying>()

  constructor(node: NodeState, onEmptied?: (emptying: Emptying) => void) {
    this.#node = node
    this.#onEmptied = onEmptied
  }

  /**
   * Judges the copy with which a partition starts over on this node. Call it before the replica enters the new epoch.
   * @param spare the spare copy that the replica has taken, or undefined if it continues with its own data
   */
  begin(
    replica: Replica,
    { recoveredAt }: PartitionRecord,
    previousRecord: PartitionRecord | undefined,
    spare: CompleteCopy | undefined,
  ): void {
    const epochBefore = recoveredAt - 1
    const isFirstAfterUpgrade =
      spare?.isOfEarlierLevel === true && spare.epoch >= (previousRecord?.recoveredAt ?? 0)
    // A primary that has served until now holds every acknowledged write. A forced recovery skips epochs, so neither
    // that nor the coordinator's finding applies to it: the lost nodes may have gone on.
    const isCurrent =
      spare === undefined
        ? replica.role === 'primary' && replica.partitionEpoch === epochBefore
        : spare.completeUntilEpoch === epochBefore || isFirstAfterUpgrade
    this.#startOvers.set(replica.partition, { recoveredAt, source: spare?.source ?? 'memory', isCurrent })
  }

  /**
   * Returns the regions that the first record of a new primary must clear, and counts their entries for `report`. If
   * the log has reached the epoch of the last start-over, they were cleared already.
   */
  regionsToClear(replica: Replica, { recoveredAt }: PartitionRecord): number[] {
    const { engine, topology, brokenRules } = this.#node
    const { partition } = replica
    if (replica.lastEpoch >= recoveredAt || !isRuleEnabled(brokenRules, 'clear-after-loss')) return []
    const regions = (topology.current?.regions ?? []).filter(
      ({ regionId, keepAfterLoss }) =>
        keepAfterLoss !== true && engine.regionEntries(partition, regionId) > 0,
    )
    // The rows of a database may have changed while the partition was down, even if the copy is current (R143).
    if (this.resumes(partition, recoveredAt))
      return regions.flatMap(({ regionId, write }) => (write === undefined ? [] : regionId))
    if (regions.length > 0) {
      const source = this.#startOvers.get(partition)?.source ?? 'memory'
      const { partitions = 0, entries = 0, regions: names = [] } = this.#unreported.get(source) ?? {}
      this.#unreported.set(source, {
        source,
        partitions: partitions + 1,
        entries: regions.reduce(
          (sum, { regionId }) => sum + engine.regionEntries(partition, regionId),
          entries,
        ),
        regions: [...new Set([...names, ...regions.map(({ name }) => name)])],
      })
    }
    return regions.map(({ regionId }) => regionId)
  }

  /** Whether the partition started over on this node at this epoch, with a current copy. */
  resumes(partition: number, recoveredAt: number): boolean {
    const startOver = this.#startOvers.get(partition)
    return startOver?.recoveredAt === recoveredAt && startOver.isCurrent
  }

  /** Reports the entries that were removed since the last call. Partitions start over by the hundred, and share a report. */
  report(): void {
    for (const emptying of this.#unreported.values()) this.#onEmptied?.(emptying)
    this.#unreported.clear()
  }

  /** Records that the last snapshot of this process holds the replica as it is now. */
  recordSaved({ partition, lastEpoch, lastSequence }: Replica): void {
    this.#savedEnds.set(partition, { epoch: lastEpoch, sequence: lastSequence })
  }

  /** Whether this process has saved the partition for its stop, and the log has changed since. */
  isAheadOfSaved({ partition, lastEpoch, lastSequence }: Replica): boolean {
    const end = this.#savedEnds.get(partition)
    return end !== undefined && (end.epoch !== lastEpoch || end.sequence !== lastSequence)
  }
}
