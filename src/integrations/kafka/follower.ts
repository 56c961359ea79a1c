/**
 * Reads one other site's messages from the topic, and passes them on for import into this cluster.
 *
 * The reader does not join a consumer group. The synchronizer's lock has already elected a single reader, and a group
 * would wait for the session of a killed reader to time out.
 *
 * - A checkpoint is committed only when all messages before it are imported.
 * - Without a valid checkpoint, reading begins at the oldest message. If messages were lost, the cluster detects the
 *   gap from the next message.
 * - After any failure, reading restarts at the committed checkpoint with new connections.
 */

import type { Consumer } from '@platformatic/kafka'
import { systemClock } from '../../adapters/system/clock.ts'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { BusContext } from '../../sites/bus.ts'
import { unlessAborted } from '../stores/store-calls.ts'
import { Checkpoints } from './checkpoints.ts'
import type { Client } from './client.ts'
import { Fetcher } from './fetcher.ts'
import { HeartbeatRestorer } from './heartbeats.ts'
import { EARLIEST, LATEST, offsetAt, type Place, type Topic } from './topic.ts'
import { type Checkpoint, OrderedReader, type Stored } from './trail.ts'

const RETRY = { firstMs: 100, maxMs: 2_000 }
const COMMIT_INTERVAL_MS = 1_000
/** The maximum number of fetches whose messages are still waiting to be imported. */
const FETCHES_UNDER_WAY_MAX = 8
/**
 * An upper bound on the time between two full heartbeats of an idle site. In between, the site sends only short
 * messages that refer to the last full heartbeat.
 */
const REPEATED_MS_MAX = 600_000

/** Reads and imports the peer's messages, retrying after failures, until `context.signal` aborts. Never rejects. */
export async function follow(topic: Topic, peer: string, context: BusContext): Promise<void> {
  const { signal } = context
  for (let failures = 0; !signal.aborted; failures++) {
    const reading = new ReadAttempt(topic, peer, context)
    try {
      await unlessAborted(reading.run(), signal)
    } catch (error) {
      if (!signal.aborted) context.report(topic.explain(error))
    }
    await reading.close()
    if (reading.hasFetched) failures = 0
    await sleep(systemScheduler, backoffMs(RETRY, failures, systemRandom), signal).catch(() => {})
  }
}

/** One attempt to read a peer's messages, which lasts until something fails. */
class ReadAttempt {
  hasFetched = false
  readonly #topic: Topic
  readonly #peer: string
  readonly #place: Place
  readonly #context: BusContext
  readonly #consumer: Client<Consumer>
  /**
   * Commits checkpoints over a separate connection. On the consumer's connection, a commit would wait for the preceding
   * fetch.
   */
  readonly #checkpoints: Checkpoints
  readonly #heartbeats = new HeartbeatRestorer<Stored>()
  readonly #ended = new AbortController()
  /** One promise per fetch, which resolves when the messages of that fetch and of all earlier fetches are imported. */
  readonly #imports: Promise<void>[] = []
  #imported: Checkpoint | undefined

  constructor(topic: Topic, peer: string, context: BusContext) {
    this.#topic = topic
    this.#peer = peer
    this.#place = topic.placeOf(context.region, peer)
    this.#context = context
    const group = `ringcache/${context.region}/${context.site}/${peer}`
    this.#consumer = topic.consumer(group)
    this.#checkpoints = new Checkpoints(topic, group, this.#place.hash)
  }

  run(): Promise<never> {
    return this.#consumer.use(async (consumer) => {
      const fetcher = new Fetcher(consumer, this.#topic.name, this.#place)
      const first = await this.#firstCheckpoint(consumer, await fetcher.count())
      const trail = new OrderedReader(fetcher, systemClock, this.#place.hash, first)
      void this.#commitAll()
      for (;;) {
        const stored = await trail.next()
        this.#ended.signal.throwIfAborted()
        this.hasFetched = true
        this.#import(stored, trail.checkpoint)
        if (this.#imports.length >= FETCHES_UNDER_WAY_MAX) await this.#imports.shift()
      }
    })
  }

  /** Closes the connections and waits for pending imports, so that imports do not pile up over failing attempts. */
  async close(): Promise<void> {
    this.#ended.abort()
    await Promise.all([this.#consumer.close(), this.#checkpoints.close()])
    await Promise.allSettled(this.#imports)
  }

  async #firstCheckpoint(consumer: Consumer, count: number): Promise<Checkpoint> {
    const committed = await this.#checkpoints.read(count)
    const { partitionCount = count, timeMs = 0 } = committed ?? {}
    const at = (time: bigint): Promise<bigint> =>
      offsetAt(consumer, this.#topic.name, this.#place.hash % partitionCount, time)
    const [oldest, end] = await Promise.all([at(EARLIEST), at(LATEST)])
    if (committed !== undefined) {
      if (committed.offset >= oldest && committed.offset <= end) return committed
      const problem =
        `messages of the site ${this.#peer} were deleted before this site had confirmed them, so it may have a gap; ` +
        'raise retention.ms and retention.bytes of the topic'
      this.#context.report(this.#topic.failure('DATA_LOSS', problem))
    }
    return { partitionCount, offset: oldest, timeMs }
  }

  #import(stored: readonly Stored[], after: Checkpoint | undefined): void {
    const imports = this.#heartbeats.restore(stored).map((message) => this.#context.receive(message))
    const checkpoint = after && this.#beforeRepeats(after)
    const imported = Promise.all([this.#imports.at(-1), ...imports]).then(() => {
      this.#imported = checkpoint ?? this.#imported
    })
    // Prevent an unhandled rejection. `imported` can reject only after the bus has closed, when there may be no caller
    // left to await it.
    imported.catch(() => {})
    this.#imports.push(imported)
  }

  /**
   * Moves the checkpoint back to the last full heartbeat if the site is idle. An idle site sends only short messages
   * that refer to that heartbeat, so a reader that resumes from the checkpoint must read the heartbeat first.
   */
  #beforeRepeats(checkpoint: Checkpoint): Checkpoint {
    const { repeated } = this.#heartbeats
    const { partitionCount } = checkpoint
    if (repeated?.partition !== this.#place.hash % partitionCount) return checkpoint
    const { offset, timeMs } = repeated
    return systemClock.wallMs() - timeMs < REPEATED_MS_MAX ? { partitionCount, offset, timeMs } : checkpoint
  }

  /**
   * Periodically commits the checkpoint of the imported messages. A failed commit is reported and does not stop
   * imports.
   */
  async #commitAll(): Promise<void> {
    const { signal } = this.#ended
    let committed: Checkpoint | undefined
    while (!signal.aborted) {
      try {
        await sleep(systemScheduler, COMMIT_INTERVAL_MS, signal)
        const next = this.#imported
        if (next === undefined) continue
        if (next.offset === committed?.offset && next.partitionCount === committed.partitionCount) continue
        await this.#checkpoints.write(next)
        committed = next
      } catch (error) {
        if (!signal.aborted) this.#context.report(this.#topic.explain(error))
      }
    }
  }
}
