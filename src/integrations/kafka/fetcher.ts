/**
 * Fetches one site's messages from the partitions of the topic. The Kafka client's streams are not used, because they
 * skip to the end of a partition when retention has deleted unread messages.
 */

import type { Consumer } from '@platformatic/kafka'
import { COUNT_HEADER, LATEST, offsetAt, type Place } from './topic.ts'
import type { Lane, Partitions } from './trail.ts'

const FETCH_BYTES_MAX = 1024 * 1024

export class Fetcher implements Partitions {
  readonly #consumer: Consumer
  readonly #topic: string
  readonly #place: Place
  #topicId: string | undefined
  /** The highest partition count found in the headers of the site's messages. */
  #namedCount = 0

  constructor(consumer: Consumer, topic: string, place: Place) {
    this.#consumer = consumer
    this.#topic = topic
    this.#place = place
  }

  async count(): Promise<number> {
    const { length } = (await this.#locate()).leaders
    return length >= this.#namedCount ? length : (await this.#locate(true)).leaders.length
  }

  async offsetSince(partition: number, timeMs: number): Promise<bigint> {
    // Query the end offset first, so that a message that arrives between the two queries is not skipped.
    const end = await offsetAt(this.#consumer, this.#topic, partition, LATEST)
    const offset = await offsetAt(this.#consumer, this.#topic, partition, BigInt(timeMs))
    return offset < 0n ? end : offset
  }

  async fetch(lanes: readonly Lane[], maxWaitTime: number): Promise<void> {
    const { topicId, leaders } = await this.#locate()
    const fetchAt = async (node: number): Promise<void> => {
      const partitions = lanes
        .filter(({ partition }) => (leaders[partition] ?? -1) === node)
        .map(({ partition, offset }) => ({
          partition,
          fetchOffset: offset,
          partitionMaxBytes: FETCH_BYTES_MAX,
          currentLeaderEpoch: -1,
          lastFetchedEpoch: -1,
        }))
      const { responses } = await this.#consumer.fetch({
        node,
        topics: [{ topicId, partitions }],
        maxWaitTime,
      })
      // The response may lack some of the requested partitions, because a broker omits partitions in which nothing has
      // changed.
      for (const answer of responses[0]?.partitions ?? []) {
        const lane = lanes.find(({ partition }) => partition === answer.partitionIndex)
        if (lane !== undefined) this.#take(lane, answer)
      }
    }
    await Promise.all([...new Set(lanes.map(({ partition }) => leaders[partition] ?? -1))].map(fetchAt))
  }

  #take(lane: Lane, { highWatermark, records: batches }: Answer): void {
    const { partition } = lane
    lane.end = highWatermark
    for (const { firstOffset, lastOffsetDelta, maxTimestamp, records } of batches ?? []) {
      for (const { offsetDelta, key, value, headers } of records) {
        const offset = firstOffset + BigInt(offsetDelta)
        const isRepeat = key?.equals(this.#place.repeatKey) === true
        // Skip records before the requested offset, because the broker returns whole batches. Also skip the records of
        // other sites and regions that share the partition.
        if (offset < lane.offset || value === null || !(isRepeat || key?.equals(this.#place.key))) continue
        lane.waiting.push({ partition, offset, timeMs: Number(maxTimestamp), isRepeat, bytes: value })
        const [, count] = headers.find(([name]) => String(name) === COUNT_HEADER) ?? []
        this.#namedCount = Math.max(this.#namedCount, Number(String(count)) || 0)
      }
      lane.offset = firstOffset + BigInt(lastOffsetDelta) + 1n
    }
  }

  /**
   * Returns the topic's id and partition leaders. Without `forceUpdate`, the client asks a broker at most every 5 s.
   */
  async #locate(forceUpdate = false): Promise<{ topicId: string; leaders: number[] }> {
    const found = (await this.#consumer.metadata({ topics: [this.#topic], forceUpdate })).topics.get(
      this.#topic,
    )
    this.#topicId ??= found?.id
    // Fail if the topic was recreated, because the old offsets are meaningless in a new topic with the same name.
    if (found === undefined || found.id !== this.#topicId) throw new Error(`Unknown topic ${this.#topic}`)
    return { topicId: found.id, leaders: found.partitions.map(({ leader }) => leader) }
  }
}

type Answer = Awaited<ReturnType<Consumer['fetch']>>['responses'][number]['partitions'][number]
