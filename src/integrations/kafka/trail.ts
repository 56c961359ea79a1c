/**
 * Reads one site's messages in the order in which they were written, even when partitions are added to the topic.
 *
 * A site writes to the partition `hash % count`, using the latest partition count that it knows. After the count has
 * increased, the site's messages may therefore be in the partition for any intermediate count, and the site may return
 * to a partition that it had left. `OrderedReader` reads all these partitions and merges their messages by timestamp,
 * until the site must have learned the new count.
 *
 * Invariant: a message is passed on only if every other partition has delivered a later message, or has been read to
 * its end since the message was fetched. A site writes one message at a time, so no earlier message can appear after
 * that. If clock skew still puts messages in the wrong order, the receiving cluster detects a gap.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { WrittenMessage } from './heartbeats.ts'

/** A fetched message, with its position and timestamp in the topic. */
export interface Stored extends WrittenMessage {
  readonly partition: number
  readonly offset: bigint
  readonly timeMs: number
}

/** The position at which reading resumes. */
export interface Checkpoint {
  /** A lower bound on the partition count that the writing site uses to choose its partition. */
  readonly partitionCount: number
  /** The next offset to read in the partition `hash % partitionCount`. */
  readonly offset: bigint
  /** The timestamp of the last message that was read, or 0 before the first message. */
  readonly timeMs: number
}

/** The read state of one Kafka partition. */
export interface Lane {
  readonly partition: number
  /** The offset at which the next fetch starts. */
  offset: bigint
  /** The end offset of the partition, according to the last fetch. */
  end: bigint | undefined
  readonly waiting: Stored[]
}

export interface Partitions {
  /**
   * Returns the topic's partition count. The result may be a few seconds old, but is never below the partition count in
   * the header of any fetched message.
   */
  count(): Promise<number>
  /** Returns the offset of the first message at or after `timeMs`, or the end offset if there is no such message. */
  offsetSince(partition: number, timeMs: number): Promise<bigint>
  /**
   * Fetches new messages for each given partition into its `waiting` list, and advances its offset. Waits up to
   * `waitMs` for a message.
   */
  fetch(lanes: readonly Lane[], waitMs: number): Promise<void>
}

/**
 * How long the reader keeps reading a site's old partitions after the topic has gained partitions. The time allows the
 * writing site to learn the new partition count (5 s), and to finish or fail its last write to the old partition.
 */
export const SETTLE_MS = 30_000
/**
 * The tolerated clock skew. When another process takes over writing a site's messages, its clock may be this far behind
 * the clock of the previous writer.
 */
const SKEW_MS = 60_000
const WAIT_MS = 1_000
/**
 * How long a fetch waits for messages while several partitions are being merged. The time is short, because waiting for
 * an idle broker delays the messages from other brokers.
 */
const MERGING_WAIT_MS = 100

export class OrderedReader {
  readonly #partitions: Partitions
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #hash: number
  #lanes: Lane[]
  #count: number
  #timeMs: number
  #settledMs = 0

  constructor(partitions: Partitions, clock: Pick<Clock, 'monotonicMs'>, hash: number, from: Checkpoint) {
    this.#partitions = partitions
    this.#clock = clock
    this.#hash = hash
    this.#count = from.partitionCount
    this.#timeMs = from.timeMs
    this.#lanes = [{ partition: hash % this.#count, offset: from.offset, end: undefined, waiting: [] }]
  }

  /** The position after the messages that `next` has returned, or undefined while several partitions are being read. */
  get checkpoint(): Checkpoint | undefined {
    const [only, other] = this.#lanes
    if (only === undefined || other !== undefined) return undefined
    return { partitionCount: this.#count, offset: only.offset, timeMs: this.#timeMs }
  }

  /** Fetches once, and returns the next messages in order. The result may be empty. */
  async next(): Promise<Stored[]> {
    const begunMs = this.#clock.monotonicMs()
    const held = this.#lanes.filter(({ waiting }) => waiting.length > 0)
    const empty = this.#lanes.filter((lane) => !held.includes(lane))
    const waitMs = this.#lanes.length === 1 ? WAIT_MS : MERGING_WAIT_MS
    await this.#partitions.fetch(empty, held.length > 0 ? 0 : waitMs)
    // Check for new partitions after the fetch, because a partition that is not being read yet may hold messages that
    // precede the fetched messages.
    await this.#widen(await this.#partitions.count())
    if (begunMs >= this.#settledMs) {
      const present = this.#hash % this.#count
      this.#lanes = this.#lanes.filter((lane) => lane.partition === present || !isDrained(lane))
    }
    const [only, other] = this.#lanes
    const messages = only !== undefined && other === undefined ? only.waiting.splice(0) : this.#merge(held)
    this.#timeMs = messages.at(-1)?.timeMs ?? this.#timeMs
    return messages
  }

  async #widen(count: number): Promise<void> {
    while (this.#count < count) {
      const partition = this.#hash % ++this.#count
      if (!this.#lanes.some((lane) => lane.partition === partition)) {
        const offset = await this.#partitions.offsetSince(partition, Math.max(0, this.#timeMs - SKEW_MS))
        this.#lanes.push({ partition, offset, end: undefined, waiting: [] })
      }
      this.#settledMs = this.#clock.monotonicMs() + SETTLE_MS
    }
  }

  /**
   * Dequeues fetched messages from all partitions in timestamp order. Stops as soon as another partition might still
   * deliver an earlier message.
   * @param held the partitions that already had waiting messages before the last fetch
   */
  #merge(held: readonly Lane[]): Stored[] {
    const lanes = this.#lanes.filter((lane) => !isDrained(lane))
    const messages: Stored[] = []
    while (lanes.length > 0 && lanes.every(({ waiting }) => waiting.length > 0)) {
      const first = lanes.reduce((a, b) => (firstMs(b) < firstMs(a) ? b : a))
      if (!held.includes(first)) break
      messages.push(...first.waiting.splice(0, 1))
    }
    return messages
  }
}

function isDrained({ offset, end, waiting }: Lane): boolean {
  return waiting.length === 0 && end !== undefined && offset >= end
}

function firstMs({ waiting }: Lane): number {
  return waiting[0]?.timeMs ?? 0
}
