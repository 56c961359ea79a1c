/**
 * A partition is copied to a learner (a replica that is not in sync yet) in ranges of key hashes. Large values do not
 * fit into a range's frame, so they are *staged*: each value is sent ahead of its range, and held until the learner has
 * applied the range. One such transfer is a *stage*, and the range refers to it by a stage id.
 *
 * At most one range waits for its values. Each stage ends exactly once: when its range is abandoned, when the learner
 * has applied the range, or when the sync attempt ends.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LargeValueSender } from '../large-values/large-value-sender.ts'

/** A range whose large values are being sent to the learner. */
interface StagedRange {
  readonly toHash: number
  /** The stage id of each value. */
  readonly stages: Map<LargeValue, number>
  /** Values that are not sent, since the learner reported that it already holds their entries. */
  readonly listed: ReadonlySet<LargeValue>
  waitingBytes: number
  failed: boolean
}

export class RangeStages {
  readonly #sender: LargeValueSender
  readonly #node: NodeIndex
  /** Stages of ranges that were sent and not yet applied, by range number. */
  readonly #stageIdsByRange = new Map<number, readonly number[]>()
  #waitingRange: StagedRange | undefined
  /** The count of lost streams to the learner when the range began. If it has risen, values may have been lost. */
  #lostStreamsAtBegin = 0

  constructor(sender: LargeValueSender, node: NodeIndex) {
    this.#sender = sender
    this.#node = node
  }

  /** The range that waits for its values. */
  get range(): StagedRange | undefined {
    return this.#waitingRange
  }

  /** Whether a value was refused, or lost with its stream. */
  get hasFailed(): boolean {
    const range = this.#waitingRange
    return (
      range !== undefined &&
      (range.failed || this.#sender.lostStreamCount(this.#node) !== this.#lostStreamsAtBegin)
    )
  }

  /** Whether the range that was sent under this number refers to staged values. */
  hasStagedValues(rangeNumber: number): boolean {
    return this.#stageIdsByRange.has(rangeNumber)
  }

  /** Size of the values that have not arrived yet. */
  get waitingBytes(): number {
    return this.#waitingRange?.waitingBytes ?? 0
  }

  /** The part of `waitingBytes` that has not left this node. */
  get unsentBytes(): number {
    let bytes = 0
    for (const stageId of this.#waitingRange?.stages.values() ?? [])
      bytes += this.#sender.unsentBytes(this.#node, stageId)
    return bytes
  }

  /**
   * Whether a value of the next range must be staged first. After `begin`, that is true only for a `listed` value whose
   * entry has since got another version. Any other new value reaches the learner with the log.
   */
  needsStaging(value: LargeValue): boolean {
    const range = this.#waitingRange
    return range === undefined || (range.listed.has(value) && !range.stages.has(value))
  }

  /**
   * Starts to send the large values of a range. A range that was still waiting is abandoned.
   * @param listed values that the learner already holds
   * @param onValueSettled called each time a value of `large` has arrived or failed
   */
  begin(
    toHash: number,
    large: readonly LargeValue[],
    listed: ReadonlySet<LargeValue>,
    onValueSettled: () => void,
  ): void {
    this.#abandonWaitingRange()
    const range: StagedRange = { toHash, stages: new Map(), listed, waitingBytes: 0, failed: false }
    this.#waitingRange = range
    this.#lostStreamsAtBegin = this.#sender.lostStreamCount(this.#node)
    // The set removes duplicates: an entry and its pending write-behind record share one value.
    for (const value of new Set(large)) {
      if (range.failed) continue
      range.waitingBytes += value.totalBytes
      try {
        const stageId = this.#sender.begin(value, [this.#node], 1, (error) => {
          range.waitingBytes -= value.totalBytes
          if (error !== undefined) range.failed = true
          onValueSettled()
        })
        range.stages.set(value, stageId)
      } catch (error) {
        if (!(error instanceof CacheError)) throw error
        range.waitingBytes -= value.totalBytes
        range.failed = true
      }
    }
  }

  /** Records that the waiting range was sent, under this range number. */
  onRangeSent(rangeNumber: number): void {
    const range = this.#waitingRange
    if (range === undefined) return
    this.#waitingRange = undefined
    this.#stageIdsByRange.set(rangeNumber, [...range.stages.values()])
  }

  /** Ends the stages of a range that the learner has applied. */
  onRangeApplied(rangeNumber: number): void {
    for (const stageId of this.#stageIdsByRange.get(rangeNumber) ?? []) this.#sender.end(stageId)
    this.#stageIdsByRange.delete(rangeNumber)
  }

  endAll(): void {
    for (const rangeNumber of [...this.#stageIdsByRange.keys()]) this.onRangeApplied(rangeNumber)
    this.#abandonWaitingRange()
  }

  #abandonWaitingRange(): void {
    const range = this.#waitingRange
    this.#waitingRange = undefined
    for (const stageId of range?.stages.values() ?? []) this.#sender.end(stageId)
  }
}
