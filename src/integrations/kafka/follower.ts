/**
 * Reads the messages of one other site from its partition of the topic, and has them imported.
 *
 * It does not join a consumer group. The synchronizer's lock has already elected the reader, and a group would wait for the
 * session of a killed one to end. Nor does it use the client's streams, which skip to the end when retention has overtaken
 * them. It fetches by itself, and keeps only its offset in a group.
 *
 * - An offset is committed only when all messages before it are imported.
 * - Without a valid offset it begins at the oldest message. If some are lost, the next one shows the gap to the cluster.
 * - After any failure it begins again at the committed offset, with new connections.
 */

import type { Consumer } from '@platformatic/kafka'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { backoffMs } from '../../kernel/backoff.ts'
import { sleep } from '../../kernel/sleep.ts'
import type { BusContext } from '../../sites/bus.ts'
import { unlessAborted } from '../stores/store-calls.ts'
import { closeClient, type Topic } from './topic.ts'

const RETRY = { firstMs: 100, maxMs: 2_000 }
const COMMIT_INTERVAL_MS = 1_000
const FETCH_WAIT_MS = 1_000
const FETCH_BYTES_MAX = 1024 * 1024
/** Fetches whose messages may wait for their import. */
const FETCHES_UNDER_WAY_MAX = 8
const [EARLIEST, LATEST] = [-2n, -1n]

/** Resolves once the signal of the context has fired. Never rejects. */
export async function follow(topic: Topic, peer: string, context: BusContext): Promise<void> {
  const { signal } = context
  for (let failures = 0; !signal.aborted; failures++) {
    const reading = new Reading(topic, peer, context)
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

/** One attempt: it lasts until something fails, or the site's messages go to another partition. */
class Reading {
  hasFetched = false
  readonly #topic: Topic
  readonly #peer: string
  readonly #context: BusContext
  readonly #fetcher: Consumer
  /** On the connection of the fetcher, a commit would wait for the fetch before it. */
  readonly #committer: Consumer
  readonly #ended = new AbortController()
  /** For each fetch: resolves when its messages and all before are imported. */
  readonly #imports: Promise<void>[] = []
  #importedOffset: bigint | undefined

  constructor(topic: Topic, peer: string, context: BusContext) {
    this.#topic = topic
    this.#peer = peer
    this.#context = context
    const group = `ringcache/${context.region}/${context.site}/${peer}`
    this.#fetcher = topic.consumer(group)
    this.#committer = topic.consumer(group)
  }

  async run(): Promise<void> {
    const first = await this.#locate()
    let offset = await this.#firstOffset(first.partition)
    void this.#commitAll(first.partition)
    for (;;) {
      const { topicId, partition, node } = await this.#locate()
      if (topicId !== first.topicId || partition !== first.partition) return
      offset = await this.#fetch(topicId, partition, node, offset)
      this.hasFetched = true
      if (this.#imports.length >= FETCHES_UNDER_WAY_MAX) await this.#imports.shift()
    }
  }

  /** Waits for the imports, so that failing attempts do not pile them up. */
  async close(): Promise<void> {
    this.#ended.abort()
    await Promise.all([closeClient(this.#fetcher), closeClient(this.#committer)])
    await Promise.allSettled(this.#imports)
  }

  /** The client asks a broker every 5 s at most. */
  async #locate(): Promise<{ topicId: string; partition: number; node: number }> {
    const { name } = this.#topic
    const found = (await this.#fetcher.metadata({ topics: [name] })).topics.get(name)
    if (found === undefined) throw new Error(`Unknown topic ${name}`)
    const partition = this.#topic.placeOf(this.#context.region, this.#peer).hash % found.partitionsCount
    return { topicId: found.id, partition, node: found.partitions[partition]?.leader ?? -1 }
  }

  async #firstOffset(partition: number): Promise<bigint> {
    const { name } = this.#topic
    const offsetAt = async (timestamp: bigint): Promise<bigint> => {
      const asked = { topics: [name], partitions: { [name]: [partition] }, timestamp }
      return (await this.#fetcher.listOffsets(asked)).get(name)?.[partition] ?? 0n
    }
    const [commits, oldest, end] = await Promise.all([
      this.#committer.listCommittedOffsets({ topics: [{ topic: name, partitions: [partition] }] }),
      offsetAt(EARLIEST),
      offsetAt(LATEST),
    ])
    const committed = commits.get(name)?.[partition] ?? -1n
    if (committed >= oldest && committed <= end) return committed
    if (committed >= 0n) {
      const problem =
        `messages of the site ${this.#peer} were deleted before this site had confirmed them, so it may have a gap; ` +
        'raise retention.ms and retention.bytes of the topic'
      this.#context.report(this.#topic.failure('DATA_LOSS', problem))
    }
    return oldest
  }

  /** @returns the offset of the next fetch */
  async #fetch(topicId: string, partition: number, node: number, fetchOffset: bigint): Promise<bigint> {
    const anyEpoch = { currentLeaderEpoch: -1, lastFetchedEpoch: -1 }
    const { responses } = await this.#fetcher.fetch({
      node,
      topics: [
        {
          topicId,
          partitions: [{ partition, fetchOffset, partitionMaxBytes: FETCH_BYTES_MAX, ...anyEpoch }],
        },
      ],
      maxWaitTime: FETCH_WAIT_MS,
    })
    this.#ended.signal.throwIfAborted()
    const { key } = this.#topic.placeOf(this.#context.region, this.#peer)
    const imports = [this.#imports.at(-1)]
    let next = fetchOffset
    for (const { firstOffset, lastOffsetDelta, records } of responses[0]?.partitions[0]?.records ?? []) {
      for (const record of records) {
        // A batch can begin before the offset, and other sites and regions can share the partition.
        const isNew = firstOffset + BigInt(record.offsetDelta) >= fetchOffset
        if (isNew && record.value !== null && record.key?.equals(key))
          imports.push(this.#context.receive(record.value))
      }
      next = firstOffset + BigInt(lastOffsetDelta) + 1n
    }
    const imported = Promise.all(imports).then(() => {
      this.#importedOffset = next
    })
    // It rejects only when the bus is closed, and may not be awaited by then.
    imported.catch(() => {})
    this.#imports.push(imported)
    return next
  }

  /** Imports go on while commits fail. */
  async #commitAll(partition: number): Promise<void> {
    const { signal } = this.#ended
    let committed: bigint | undefined
    while (!signal.aborted) {
      try {
        await sleep(systemScheduler, COMMIT_INTERVAL_MS, signal)
        const offset = this.#importedOffset
        if (offset === undefined || offset === committed) continue
        await this.#committer.commit({
          offsets: [{ topic: this.#topic.name, partition, offset, leaderEpoch: -1 }],
        })
        committed = offset
      } catch (error) {
        if (!signal.aborted) this.#context.report(this.#topic.explain(error))
      }
    }
  }
}
