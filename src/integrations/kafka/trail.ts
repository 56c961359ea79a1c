/**
 * The messages of one site in the order in which it wrote them, also when the topic gets more partitions.
 *
 * A site writes to the partition `hash % count`, by the count that it has last learnt. So after the count has risen, its
 * messages may be in the partition of any count in between, and it may return to one that it had left. All of these are
 * read, and merged by the times of the messages, until the site must have learnt the new count.
 *
 * Invariant: a message is passed on only if each other partition has shown a later one, or has been read to its end since
 * this one was fetched. A site writes one message at a time, so no earlier one can appear after that. If clocks put
 * messages in a wrong order all the same, the receiving cluster sees a gap.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { WrittenMessage } from './heartbeats.ts'

/** A message of the site in the topic. */
export interface Stored extends WrittenMessage {
  readonly partition: number
  readonly offset: bigint
  readonly timeMs: number
}

/** Where to go on reading. */
export interface Checkpoint {
  /** The site writes by this count, or by a higher one. */
  readonly partitionCount: number
  /** In the partition of that count. */
  readonly offset: bigint
  /** Of the last message that was read; 0 before the first. */
  readonly timeMs: number
}

/** A partition that is being read. */
export interface Lane {
  readonly partition: number
  /** Of the next fetch. */
  offset: bigint
  /** The offset of the next message that will be written, as the last fetch has reported. */
  end: bigint | undefined
  readonly waiting: Stored[]
}

export interface Partitions {
  /** It may be a few seconds old, but is no lower than that by which a fetched message was placed. */
  count(): Promise<number>
  /** Of the first message since that time, or else of the next one. */
  offsetSince(partition: number, timeMs: number): Promise<bigint>
  /** Moves the lanes on. It may wait so long for a message. */
  fetch(lanes: readonly Lane[], waitMs: number): Promise<void>
}

/** By then a site has learnt a new count, which takes 5 s, and its last message by the former one has arrived or failed. */
export const SETTLE_MS = 30_000
/** By so much the clock of a site's next synchronizer may be behind. */
const SKEW_MS = 60_000
const WAIT_MS = 1_000
/** A broker that has nothing holds up the messages of another one. */
const MERGING_WAIT_MS = 100

export class Trail {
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

  /** After the messages that `next` has returned. There is none while several partitions are read. */
  get checkpoint(): Checkpoint | undefined {
    const [only, other] = this.#lanes
    if (only === undefined || other !== undefined) return undefined
    return { partitionCount: this.#count, offset: only.offset, timeMs: this.#timeMs }
  }

  /** Fetches once. @returns the next messages, if any */
  async next(): Promise<Stored[]> {
    const begunMs = this.#clock.monotonicMs()
    const held = this.#lanes.filter(({ waiting }) => waiting.length > 0)
    const empty = this.#lanes.filter((lane) => !held.includes(lane))
    const waitMs = this.#lanes.length === 1 ? WAIT_MS : MERGING_WAIT_MS
    await this.#partitions.fetch(empty, held.length > 0 ? 0 : waitMs)
    // After the fetch, whose messages may follow some in a partition that is not read yet.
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

  /** @param held the lanes whose messages were there before the last fetch */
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
