/**
 * Represents the topic of a Kafka bus. Creates Kafka clients for the topic, and translates their errors into advice.
 */

import { setMaxListeners } from 'node:events'
import type * as Kafka from '@platformatic/kafka'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { xxh32 } from '../../kernel/hash.ts'
import { integerBetween } from '../../kernel/random.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { missingDriver, outdatedDriver, unlessAborted } from '../stores/store-calls.ts'
import { Client, closeClient } from './client.ts'
import type { KafkaOptions } from './options.ts'

/**
 * Specifies where in the topic one site writes its messages about one region: under which message keys, and to which
 * partition.
 */
export interface Place {
  readonly key: Buffer
  /** The message key of shortened heartbeats (repeats). */
  readonly repeatKey: Buffer
  /** The hash of `key`. The partition is this hash modulo the topic's partition count. */
  readonly hash: number
}

/** The name of the message header that holds the partition count which the writer used to choose the partition. */
export const COUNT_HEADER = 'partitions'
/** The special timestamps that make `offsetAt` return a partition's first offset or its end offset. */
export const EARLIEST = -2n
export const LATEST = -1n
/** The delay between probing one bootstrap broker and probing the next. */
const HEAD_START_MS = 250

/** Maps the name of a broker error, or the code of a client error, to a ringcache error code and advice. */
const ADVICE: readonly (readonly [RegExp, ErrorCode, string])[] = [
  [/UNKNOWN_TOPIC|Unknown topic/, 'CONFIGURATION', 'the topic does not exist; create it'],
  [
    /MESSAGE_TOO_LARGE|RECORD_LIST_TOO_LARGE/,
    'CONFIGURATION',
    'set max.message.bytes of the topic to 1 MB or more',
  ],
  [
    /AUTHORIZATION_FAILED/,
    'PERMISSION_DENIED',
    'allow Read and Write on the topic, and Read on the groups ringcache/*',
  ],
  [/AUTHENTICATION|SASL/, 'UNAUTHENTICATED', 'check the option sasl'],
  [/CERT|TLS|SSL|UNABLE_TO_VERIFY/, 'CONFIGURATION', 'check the option tls'],
]

export class Topic {
  readonly name: string
  readonly library: typeof Kafka
  readonly #brokers: readonly string[]
  readonly #settings: Omit<Kafka.BaseOptions, 'bootstrapBrokers'>

  private constructor(library: typeof Kafka, { brokers, topic, tls, sasl }: KafkaOptions) {
    this.name = topic
    this.library = library
    this.#brokers = brokers
    this.#settings = {
      clientId: 'ringcache',
      ...(tls ? { tls: tls === true ? {} : tls } : {}),
      ...(sasl ? { sasl } : {}),
      // Disable the library's retries, because callers retry with a new client.
      retries: 0,
      connectTimeout: 10_000,
      timeout: 10_000,
      requestTimeout: 15_000,
    }
  }

  /** Imports the Kafka library and creates the `Topic`, without connecting to a broker. */
  static async open(options: KafkaOptions): Promise<Topic> {
    const library = await import('@platformatic/kafka').catch((cause: unknown) => {
      throw missingDriver('ringcache/kafka', '@platformatic/kafka', cause)
    })
    if (!('GroupTypes' in library)) throw outdatedDriver('ringcache/kafka', '@platformatic/kafka', '2.15')
    return new Topic(library, options)
  }

  placeOf(region: string, site: string): Place {
    const key = Buffer.from(`${region}/${site}`)
    return { key, repeatKey: Buffer.from(`${key}+`), hash: xxh32(key, 0, key.length, 0) >>> 1 }
  }

  producer(): Client<Kafka.Producer> {
    return new Client(async (signal) => new this.library.Producer(await this.#findWorkingBroker(signal)))
  }

  /** Returns a consumer that uses `groupId` without joining the consumer group. */
  consumer(groupId: string): Client<Kafka.Consumer> {
    return new Client(async (signal) => {
      const consumer = new this.library.Consumer({ ...(await this.#findWorkingBroker(signal)), groupId })
      consumer.topics.track(this.name)
      return consumer
    })
  }

  failure(code: ErrorCode, problem: string, cause?: unknown): CacheError {
    return new CacheError(code, `Kafka topic ${this.name} at ${this.#brokers.join(', ')}: ${problem}`, {
      cause,
    })
  }

  explain(error: unknown): CacheError {
    // If all brokers have failed, prefer the error of a broker that rejected the request. That error is more
    // informative than "unreachable".
    const all = (error instanceof AggregateError ? error.errors : []).map((one) => this.#diagnose(one))
    const { code, problem } = all.find((one) => one.code !== 'UNAVAILABLE') ?? this.#diagnose(error)
    return this.failure(code, problem, error)
  }

  #diagnose(error: unknown): { code: ErrorCode; problem: string } {
    const causes = causesOf(error)
    const reason = causes.at(-1)?.message.replace(/\.$/, '') || 'no answer'
    const marks = causes.map((one) => `${one.code} ${one.apiId} ${one.message.replace(this.name, '')}`).join()
    const [, code, advice] = ADVICE.find(([mark]) => mark.test(marks)) ?? [
      undefined,
      'UNAVAILABLE',
      'check that the brokers run and can be reached, and whether they need tls or sasl',
    ]
    return { code, problem: `${advice} (${reason})` }
  }

  /**
   * Probes the bootstrap brokers, and returns client settings for the first broker that delivers the topic's metadata.
   * Without the probe, the Kafka client would keep using the first address that accepts a connection, even a proxy
   * whose broker is down. Probing starts at a random broker, so that a broker with outdated answers is not chosen every
   * time.
   */
  async #findWorkingBroker(closed: AbortSignal): Promise<Kafka.BaseOptions> {
    const { length } = this.#brokers
    const all = this.#brokers.map((broker) => ({ ...this.#settings, bootstrapBrokers: [broker] }))
    if (all[0] !== undefined && length === 1) return all[0]
    const offset = integerBetween(systemRandom, 0, length - 1)
    const ended = new AbortController()
    setMaxListeners(0, ended.signal)
    const answers = all.map(async (settings, i) => {
      await sleep(systemScheduler, ((i + offset) % length) * HEAD_START_MS, ended.signal)
      const client = new this.library.Base(settings)
      try {
        await unlessAborted(client.metadata({ topics: [this.name] }), ended.signal)
        return settings
      } finally {
        void closeClient(client)
      }
    })
    return unlessAborted(Promise.any(answers), closed).finally(() => ended.abort())
  }
}

/**
 * Returns the offset of the first message at or after `timestamp`, or a negative number if there is no such message.
 */
export async function offsetAt(
  consumer: Kafka.Consumer,
  topic: string,
  partition: number,
  timestamp: bigint,
): Promise<bigint> {
  const asked = { topics: [topic], partitions: { [topic]: [partition] }, timestamp }
  return (await consumer.listOffsets(asked)).get(topic)?.[partition] ?? 0n
}

/** Returns the chain of errors that the Kafka client has wrapped in each other, with the innermost error last. */
function causesOf(error: unknown): (Error & { code?: string; apiId?: string })[] {
  if (!(error instanceof Error)) return []
  return [error, ...causesOf(error instanceof AggregateError ? error.errors[0] : error.cause)]
}
