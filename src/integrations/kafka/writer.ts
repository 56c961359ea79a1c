/** Writes the messages of this site to its partition of the topic, one at a time. */

import type { Consumer, Producer } from '@platformatic/kafka'
import type { BusContext } from '../../sites/bus.ts'
import type { Client } from './client.ts'
import { HeartbeatShortener, type WrittenMessage } from './heartbeats.ts'
import { COUNT_HEADER, EARLIEST, offsetAt, type Place, type Topic } from './topic.ts'

interface Address {
  readonly partition: number
  readonly offset: bigint
}

export class Writer {
  readonly #topic: Topic
  readonly #place: Place
  readonly #producer: Client<Producer>
  readonly #consumer: Client<Consumer>
  readonly #heartbeats = new HeartbeatShortener()
  /** The position of the last message that was written in full, rather than as a short repeat of a heartbeat. */
  #last: Address | undefined

  constructor(topic: Topic, { region, site }: BusContext) {
    this.#topic = topic
    this.#place = topic.placeOf(region, site)
    this.#producer = topic.producer()
    this.#consumer = topic.consumer(`ringcache/${region}/${site}`)
  }

  async send(message: Uint8Array): Promise<void> {
    const written = this.#heartbeats.shorten(message)
    if (written === undefined) return
    try {
      const address = await this.#write(written)
      if (!written.isRepeat) this.#last = address
      else if (!(await this.#isHeartbeatReadable(address))) this.#heartbeats.forget()
    } catch (error) {
      this.#heartbeats.forget()
      throw this.#topic.explain(error)
    }
  }

  async close(): Promise<void> {
    await Promise.all([this.#producer.close(), this.#consumer.close()])
  }

  #write({ isRepeat, bytes }: WrittenMessage): Promise<Address | undefined> {
    const topic = this.#topic.name
    const { key, repeatKey, hash } = this.#place
    const compression = this.#heartbeats.isIdle && !isRepeat ? 'gzip' : 'none'
    return this.#producer.use(async (producer) => {
      // This call is cheap, because the Kafka client caches the metadata and asks a broker at most every 5 s.
      const count = (await producer.metadata({ topics: [topic] })).topics.get(topic)?.partitionsCount
      if (count === undefined) throw new Error(`Unknown topic ${topic}`)
      const message = {
        topic,
        partition: hash % count,
        headers: new Map([[Buffer.from(COUNT_HEADER), Buffer.from(String(count))]]),
        key: isRepeat ? repeatKey : key,
        value: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
      }
      // `acks: -1` waits for all in-sync replicas.
      return (await producer.send({ messages: [message], acks: -1, compression })).offsets?.[0]
    })
  }

  /**
   * Returns whether the last full heartbeat is still readable. Readers need that heartbeat to expand the shortened
   * heartbeat at position `repeat`. The full heartbeat may have been deleted, or may be in a partition that the site no
   * longer uses.
   */
  async #isHeartbeatReadable(repeat: Address | undefined): Promise<boolean> {
    const last = this.#last
    if (last === undefined || last.partition !== repeat?.partition || last.offset >= repeat.offset)
      return false
    const { name } = this.#topic
    const oldest = await this.#consumer.use((consumer) => offsetAt(consumer, name, last.partition, EARLIEST))
    return oldest <= last.offset
  }
}
