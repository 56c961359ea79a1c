/**
 * Tests reading a Kafka topic whose number of partitions grows, on virtual time. The writer keeps writing between any
 * two requests of the reader.
 */

import { expect, it } from 'vitest'
import {
  type Checkpoint,
  OrderedReader,
  type Partitions,
  SETTLE_MS,
  type Stored,
} from '../../../src/integrations/kafka/trail.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'

const METADATA_MS = 5_000
const GROWING_MS = 100_000
const WRITING_MS = GROWING_MS + 2 * METADATA_MS

class GrowingTopic implements Partitions {
  nowMs = 0
  partitionCount = 1
  /** The timestamps of all messages that were written. */
  readonly sent: number[] = []
  readonly hash: number
  readonly between: (min: number, max: number) => number
  readonly #logs = new Map<number, Stored[]>()
  readonly #writer = { count: 1, learntMs: 0 }
  readonly #reader = { count: 1, learntMs: 0 }

  constructor(seed: number) {
    const random = new SeededRandom(seed)
    this.between = (min, max) => integerBetween(random, min, max)
    this.hash = this.between(0, 1_000_000)
    this.#reader.learntMs = -this.between(0, METADATA_MS)
  }

  async count(): Promise<number> {
    return this.#countOf(this.#reader)
  }

  async offsetSince(partition: number, timeMs: number): Promise<bigint> {
    this.pass(100)
    const log = this.#logOf(partition)
    return log.find((one) => one.timeMs >= timeMs)?.offset ?? BigInt(log.length)
  }

  readonly fetch: Partitions['fetch'] = async (lanes) => {
    for (const lane of lanes) {
      this.pass(this.between(1, 3) * 100)
      const log = this.#logOf(lane.partition)
      // A fetch may return no messages, as happens when other writers' messages fill the response.
      const fetched = log.slice(Number(lane.offset), Number(lane.offset) + this.between(0, 20))
      lane.waiting.push(...fetched)
      lane.offset += BigInt(fetched.length)
      lane.end = BigInt(log.length)
    }
  }

  pass(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs += 100) {
      if (this.nowMs < GROWING_MS && this.between(0, 200) === 0) this.partitionCount += this.between(1, 2)
      if (this.nowMs > WRITING_MS || this.between(0, 1) === 0) continue
      const partition = this.hash % this.#countOf(this.#writer)
      const log = this.#logOf(partition)
      log.push({
        partition,
        offset: BigInt(log.length),
        timeMs: this.nowMs,
        isRepeat: false,
        bytes: Buffer.of(),
      })
      this.sent.push(this.nowMs)
    }
  }

  #countOf(client: { count: number; learntMs: number }): number {
    if (this.nowMs - client.learntMs >= METADATA_MS)
      Object.assign(client, { count: this.partitionCount, learntMs: this.nowMs })
    return client.count
  }

  #logOf(partition: number): Stored[] {
    const log = this.#logs.get(partition) ?? []
    this.#logs.set(partition, log)
    return log
  }
}

it('a Kafka reader gets all messages in order while the topic gains partitions and the reader restarts', async () => {
  for (let seed = 1; seed <= 200; seed++) {
    const topic = new GrowingTopic(seed)
    let checkpoint: Checkpoint = { partitionCount: 1, offset: 0n, timeMs: 0 }
    const begin = (): OrderedReader =>
      new OrderedReader(topic, { monotonicMs: () => topic.nowMs }, topic.hash, checkpoint)
    const read = new Set<number>()
    let trail = begin()
    while (topic.nowMs < WRITING_MS + 20 * SETTLE_MS) {
      for (const { timeMs } of await trail.next()) read.add(timeMs)
      checkpoint = trail.checkpoint ?? checkpoint
      if (topic.nowMs > GROWING_MS || topic.between(0, 100) > 0) continue
      topic.pass(topic.between(0, 400) * 100)
      trail = begin()
    }
    expect([...read], `seed ${seed}`).toEqual(topic.sent)
    expect(trail.checkpoint?.partitionCount, `seed ${seed}`).toBe(topic.partitionCount)
  }
})
