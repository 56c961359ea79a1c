/**
 * A partition is copied to a learner in ranges of hashes. This class *stages* the large values of those ranges: each is
 * sent ahead of its range under a stage id, and held until the range is applied.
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
  readonly stages: Map<LargeValue, number>
  /** Values that are not sent, since the learner reported that it already holds their entries. */
  readonly listed: ReadonlySet<LargeValue>
  waitingBytes: number
  failed: boolean
}

export class RangeStages {
  readonly #outbox: LargeValueSender
  readonly #node: NodeIndex
  /** Stages of ranges that were sent and not yet applied, by range number. */
  readonly #sent = new Map<number, readonly number[]>()
  #range: StagedRange | undefined
  /** The count of lost streams to the learner when the range began. If it has risen, values may have been lost. */
  #lostStreams = 0

  constructor(outbox: LargeValueSender, node: NodeIndex) {
    this.#outbox = outbox
    this.#node = node
  }

  /** The range that waits for its values. */
  get range(): StagedRange | undefined {
    return this.#range
  }

  /** Whether a value was refused, or lost with its stream. */
  get hasFailed(): boolean {
    const range = this.#range
    return range !== undefined && (range.failed || this.#outbox.lostStreams(this.#node) !== this.#lostStreams)
  }

  /** Whether the range that was sent under this number refers to staged values. */
  isStaged(number: number): boolean {
    return this.#sent.has(number)
  }

  /** Size of the values that have not arrived yet. */
  get waitingBytes(): number {
    return this.#range?.waitingBytes ?? 0
  }

  /** The part of `waitingBytes` that has not left this node. */
  get unsentBytes(): number {
    let bytes = 0
    for (const stageId of this.#range?.stages.values() ?? [])
      bytes += this.#outbox.unsentBytes(this.#node, stageId)
    return bytes
  }

  /**
   * Whether a value of the next range must be staged first. After `begin`, that is true only for a `listed` value whose
   * entry has since got another version. Any other new value reaches the learner with the log.
   */
  lacks(value: LargeValue): boolean {
    const range = this.#range
    return range === undefined || (range.listed.has(value) && !range.stages.has(value))
  }

  /**
   * Starts to send the large values of a range. A range that was still waiting is abandoned.
   * @param listed values that the learner already holds
   * @param settled called each time a value of `large` has arrived or failed
   */
  begin(
    toHash: number,
    large: readonly LargeValue[],
    listed: ReadonlySet<LargeValue>,
    settled: () => void,
  ): void {
    this.#endRange()
    const range: StagedRange = { toHash, stages: new Map(), listed, waitingBytes: 0, failed: false }
    this.#range = range
    this.#lostStreams = this.#outbox.lostStreams(this.#node)
    // The set removes duplicates: an entry and its pending write-behind record share one value.
    for (const value of new Set(large)) {
      if (range.failed) continue
      range.waitingBytes += value.totalBytes
      try {
        const stageId = this.#outbox.begin(value, [this.#node], 1, (error) => {
          range.waitingBytes -= value.totalBytes
          if (error !== undefined) range.failed = true
          settled()
        })
        range.stages.set(value, stageId)
      } catch (error) {
        if (!(error instanceof CacheError)) throw error
        range.waitingBytes -= value.totalBytes
        range.failed = true
      }
    }
  }

  /** The range that waited was sent under this number. */
  sent(number: number): void {
    const range = this.#range
    if (range === undefined) return
    this.#range = undefined
    this.#sent.set(number, [...range.stages.values()])
  }

  /** The learner applied the range. */
  applied(number: number): void {
    for (const stageId of this.#sent.get(number) ?? []) this.#outbox.end(stageId)
    this.#sent.delete(number)
  }

  endAll(): void {
    for (const number of [...this.#sent.keys()]) this.applied(number)
    this.#endRange()
  }

  #endRange(): void {
    const range = this.#range
    this.#range = undefined
    for (const stageId of range?.stages.values() ?? []) this.#outbox.end(stageId)
  }
}
