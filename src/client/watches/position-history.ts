/**
 * Holds a watch's position in the log of each partition, and earlier states of those positions. Every change that a watch
 * delivers has a cursor, which holds all positions at that moment. Copying them for each change would be costly. So a
 * snapshot refers to a shared copy, and to the first part of a shared, append-only list of the steps since then.
 *
 * The positions are kept as numbers in arrays. A node may run a thousand watches of a thousand partitions for its gRPC
 * callers, and an object for each position would outlive the young generation and fill the heap with garbage.
 */

import type { LogPosition } from '../../wire/watching.ts'
import { type CursorPosition, type CursorScope, encodeCursor } from './cursor.ts'

/** After this many steps, the next snapshot makes a new copy, which bounds the list. */
const STEPS_MAX = 1024
/** A position takes this many numbers: `epoch`, `next` and `record`. */
const WIDTH = 3

/** The consecutive partitions that may hold a watched key, and the cluster and region to which they belong. */
export interface WatchedLogs extends CursorScope {
  readonly firstPartition: number
  readonly partitionCount: number
}

interface Recording {
  readonly logs: WatchedLogs
  readonly base: readonly number[]
  /** For each step, the offset of its position in `base`, and the new `epoch` and `next`. */
  readonly steps: number[]
}

/** The place of a watch after one change. */
export interface PositionSnapshot {
  /** Each read encodes all positions anew. */
  readonly cursor: string
}

class RecordedSnapshot implements PositionSnapshot {
  readonly #recording: Recording
  readonly #stepsEnd: number

  constructor(recording: Recording) {
    this.#recording = recording
    this.#stepsEnd = recording.steps.length
  }

  get cursor(): string {
    const { logs, base, steps } = this.#recording
    const numbers = base.slice()
    for (let step = 0; step < this.#stepsEnd; step += WIDTH) {
      const at = steps[step] ?? 0
      numbers[at] = steps[step + 1] ?? 0
      numbers[at + 1] = steps[step + 2] ?? 0
    }
    return cursorOf(logs, (partition) => positionAt(numbers, logs, partition))
  }
}

export class PositionHistory {
  readonly logs: WatchedLogs
  readonly #numbers: number[]
  #recording: Recording | undefined

  /**
   * @param from the positions of an earlier watch. A partition that has none gets a position that is in no log, which
   * the node answers with a gap. Without `from`, all positions are zero, which stands for the end of the log.
   */
  constructor(logs: WatchedLogs, from?: readonly LogPosition[]) {
    this.logs = logs
    this.#numbers = new Array<number>(WIDTH * logs.partitionCount).fill(0)
    if (from === undefined) return
    for (const partition of this.partitions())
      this.step({ partition, epoch: 0xffff_ffff, next: 1, record: 0 })
    for (const position of from) this.step(position)
  }

  partitions(): number[] {
    const { firstPartition, partitionCount } = this.logs
    return Array.from({ length: partitionCount }, (_, index) => firstPartition + index)
  }

  positionOf(partition: number): LogPosition {
    return positionAt(this.#numbers, this.logs, partition)
  }

  /** Records that the watch has advanced to this position. A partition that is not watched is ignored. */
  step({ partition, epoch, next, record }: LogPosition): void {
    const numbers = this.#numbers
    const at = WIDTH * (partition - this.logs.firstPartition)
    if (at < 0 || at >= numbers.length) return
    numbers[at] = epoch
    numbers[at + 1] = next
    numbers[at + 2] = record
    if (this.#recording?.steps.length === WIDTH * STEPS_MAX) this.#recording = undefined
    this.#recording?.steps.push(at, epoch, next)
  }

  /** Records a step that passes a change or a gap, which a cursor from before it must not skip. */
  stepOverChange(position: LogPosition): void {
    this.step(position)
  }

  snapshot(): PositionSnapshot {
    this.#recording ??= { logs: this.logs, base: this.#numbers.slice(), steps: [] }
    return new RecordedSnapshot(this.#recording)
  }
}

function positionAt(numbers: readonly number[], logs: WatchedLogs, partition: number): LogPosition {
  const at = WIDTH * (partition - logs.firstPartition)
  return { partition, epoch: numbers[at] ?? 0, next: numbers[at + 1] ?? 0, record: numbers[at + 2] ?? 0 }
}

/** Leaves out the partitions in which the watch has not begun, so that a watch that resumes reports a gap there. */
export function cursorOf(logs: WatchedLogs, positionOf: (partition: number) => CursorPosition): string {
  const positions: CursorPosition[] = []
  for (let index = 0; index < logs.partitionCount; index++) {
    const position = positionOf(logs.firstPartition + index)
    if (position.next > 0) positions.push(position)
  }
  return encodeCursor(logs, positions)
}
