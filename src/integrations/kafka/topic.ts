/** The topic of a Kafka bus: makes clients for it, and says what their errors mean. */

import type * as Kafka from '@platformatic/kafka'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { xxh32 } from '../../kernel/hash.ts'
import { within } from '../../kernel/sleep.ts'
import { missingDriver } from '../stores/store-calls.ts'
import type { KafkaOptions } from './options.ts'

/** Where the messages of one site about one region are. */
export interface Place {
  readonly key: Buffer
  /** Its remainder by the number of the topic's partitions is the partition. */
  readonly hash: number
}

const CLOSE_MS_MAX = 1_000

/** By the name of a broker's error, or the code of the client's. */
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
  readonly #library: typeof Kafka
  readonly #brokers: readonly string[]
  readonly #settings: Kafka.BaseOptions

  private constructor(library: typeof Kafka, { brokers, topic, tls, sasl }: KafkaOptions) {
    this.name = topic
    this.#library = library
    this.#brokers = brokers
    this.#settings = {
      clientId: 'ringcache',
      bootstrapBrokers: [...brokers],
      ...(tls ? { tls: tls === true ? {} : tls } : {}),
      ...(sasl ? { sasl } : {}),
      // Callers retry, with a new client.
      retries: 0,
      connectTimeout: 10_000,
      timeout: 10_000,
      requestTimeout: 15_000,
    }
  }

  /** Loads the client. It does not connect. */
  static async open(options: KafkaOptions): Promise<Topic> {
    const library = await import('@platformatic/kafka').catch((cause: unknown) => {
      throw missingDriver('ringcache/kafka', '@platformatic/kafka', cause)
    })
    return new Topic(library, options)
  }

  placeOf(region: string, site: string): Place {
    const key = Buffer.from(`${region}/${site}`)
    return { key, hash: xxh32(key, 0, key.length, 0) >>> 1 }
  }

  producer(): Kafka.Producer {
    return new this.#library.Producer({ ...this.#settings })
  }

  /** A consumer that keeps offsets in the group without joining it. */
  consumer(groupId: string): Kafka.Consumer {
    const consumer = new this.#library.Consumer({ ...this.#settings, groupId })
    // With these a broker takes commits from outside the group.
    consumer.generationId = -1
    consumer.memberId = ''
    consumer.topics.track(this.name)
    return consumer
  }

  failure(code: ErrorCode, problem: string, cause?: unknown): CacheError {
    return new CacheError(code, `Kafka topic ${this.name} at ${this.#brokers.join(', ')}: ${problem}`, {
      cause,
    })
  }

  explain(error: unknown): CacheError {
    const causes = causesOf(error)
    const reason = causes.at(-1)?.message.replace(/\.$/, '') || 'no answer'
    const marks = causes.map((one) => `${one.code} ${one.apiId} ${one.message.replace(this.name, '')}`).join()
    const [, code, advice] = ADVICE.find(([mark]) => mark.test(marks)) ?? [
      undefined,
      'UNAVAILABLE',
      'check that the brokers run and can be reached, and whether they need tls or sasl',
    ]
    return this.failure(code, `${advice} (${reason})`, error)
  }
}

/** Never rejects, and does not wait long for a broker that is cut off. */
export function closeClient(client: { close(): Promise<void> }): Promise<void> {
  const closed = client.close().catch(() => {})
  return within(systemScheduler, CLOSE_MS_MAX, closed, () => {})
}

/** The client wraps an error several times. The innermost comes last. */
function causesOf(error: unknown): (Error & { code?: string; apiId?: string })[] {
  if (!(error instanceof Error)) return []
  return [error, ...causesOf(error instanceof AggregateError ? error.errors[0] : error.cause)]
}
