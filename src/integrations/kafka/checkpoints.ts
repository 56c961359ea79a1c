/**
 * Stores a reader's checkpoint in a Kafka consumer group without joining the group. The checkpoint's offset is
 * committed as the partition's offset, and its other fields as the metadata of that offset. The Kafka client's offset
 * methods omit the metadata, so this class sends the protocol requests itself.
 */

import type { Connection, Consumer } from '@platformatic/kafka'
import type { Client } from './client.ts'
import type { Topic } from './topic.ts'
import type { Checkpoint } from './trail.ts'

const METADATA = /^partitions=([1-9]\d*) time=(\d+)$/

export class Checkpoints {
  readonly #topic: Topic
  readonly #group: string
  readonly #hash: number
  readonly #consumer: Client<Consumer>

  constructor(topic: Topic, group: string, hash: number) {
    this.#topic = topic
    this.#group = group
    this.#hash = hash
    this.#consumer = topic.consumer(group)
  }

  /**
   * Returns the latest committed checkpoint, which is the checkpoint with the highest `partitionCount`. This works
   * because a topic's partition count only grows.
   * @param count the current number of partitions in the topic
   */
  async read(count: number): Promise<Checkpoint | undefined> {
    const { name, library } = this.#topic
    const topics = [{ name, partitionIndexes: Array.from({ length: count }, (_, partition) => partition) }]
    const answer = await this.#ask((coordinator) =>
      library.offsetFetchV7.api.async(coordinator, [{ groupId: this.#group, topics }], false),
    )
    let latest: Checkpoint | undefined
    for (const { partitionIndex, committedOffset: offset, metadata } of answer.topics[0]?.partitions ?? []) {
      // Use defaults if the metadata is missing, because earlier releases and Kafka's own tools write none.
      const [, written = count, timeMs = 0] = METADATA.exec(metadata ?? '') ?? []
      const partitionCount = Number(written)
      const isValid = offset >= 0n && partitionIndex === this.#hash % partitionCount
      if (isValid && partitionCount > (latest?.partitionCount ?? 0))
        latest = { partitionCount, offset, timeMs: Number(timeMs) }
    }
    return latest
  }

  async write({ partitionCount, offset, timeMs }: Checkpoint): Promise<void> {
    const { name, library } = this.#topic
    const partition = {
      partitionIndex: this.#hash % partitionCount,
      committedOffset: offset,
      committedLeaderEpoch: -1,
      committedMetadata: `partitions=${partitionCount} time=${timeMs}`,
    }
    // The generation −1 and the empty member id make the broker accept a commit from outside the group.
    await this.#ask((coordinator) =>
      library.offsetCommitV8.api.async(coordinator, this.#group, -1, '', null, [
        { name, partitions: [partition] },
      ]),
    )
  }

  close(): Promise<void> {
    return this.#consumer.close()
  }

  #ask<T>(request: (coordinator: Connection) => Promise<T>): Promise<T> {
    return this.#consumer.use(async (consumer) => {
      const node = await consumer.findGroupCoordinator()
      const coordinator = (await consumer.connectToBrokers([node])).get(node)
      if (coordinator === undefined) throw new Error(`the broker ${node} of the group is not known`)
      return request(coordinator)
    })
  }
}
