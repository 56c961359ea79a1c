/** A Redis database: one region, as one client sees it. It divides the steps of a command or transaction by partition. */

import type { Cache } from '../../client/cache.ts'
import type { CacheClient } from '../../client/cache-client.ts'
import { SCAN_BUCKETS } from '../../client/calls/partition-calls.ts'
import { RegionCalls } from '../../client/calls/region-calls.ts'
import { RegionHandle, Target } from '../../client/calls/target.ts'
import { createPageFetcher, encodePattern } from '../../client/searches/scan.ts'
import { PIPELINE_MAX, REPLY_BYTES_MAX, STEP_BYTES } from '../limits.ts'
import { connectionClosed, crossPartition, replyTooLarge, toReplyError } from '../resp/errors.ts'
import { type Reply, replyBytes } from '../resp/reply.ts'
import type { AnyStep } from './draft.ts'
import { Executor, type ExecutorPorts, groupBy, type Job } from './executor.ts'
import { KeyQueue } from './key-queue.ts'
import { isMatchInRedis } from './names.ts'
import type { Watched } from './transaction.ts'
import { typeOf, type Value } from './values.ts'

/** The work of one SCAN: partitions that it visits, and its time. */
const SCAN_PARTITIONS_MAX = 1024
const SCAN_MS = 250
const SCAN_WIDTH_MAX = 128
const KEY_BYTES_GUESS = 32
/** A command reports its memory whenever that has grown by so much. */
const ACCOUNTING_BYTES = 16 * 1024
/** Values that are read at once to learn their types. */
const TYPE_READS_MAX = 16

/** Counts the memory of a command under way towards the limit of all connections. */
export interface Holder {
  /** Negative to release. @returns false once the connection is closed */
  hold(bytes: number): boolean
}

export class Database {
  readonly cache: Cache<Value>
  readonly #calls: RegionCalls
  readonly #target: Target
  readonly #executor: Executor
  readonly #queue: KeyQueue
  readonly #ports: ExecutorPorts
  /** The last topology that had the region. */
  #foundIn: unknown

  constructor(client: CacheClient<Value>, region: string, ports: ExecutorPorts) {
    this.cache = client.region(region)
    this.#calls = new RegionCalls(client.core, new RegionHandle(region, '', true))
    this.#target = new Target(client.core.router.topology)
    this.#executor = new Executor(this.cache, ports)
    this.#queue = new KeyQueue(this.#executor)
    this.#ports = ports
  }

  get exists(): boolean {
    const { topology } = this.#calls.core.router
    if (topology !== this.#foundIn && topology.regions.some(({ name }) => name === this.cache.regionName))
      this.#foundIn = topology
    return topology === this.#foundIn
  }

  /** The step has its place in the order of its keys when this returns. */
  run(step: AnyStep): Promise<Reply> {
    const called = this.#callIfIdle(step)
    if (called !== undefined) return called
    const { stepwise } = step
    if (stepwise !== undefined) {
      const isAcross = groupBy(step.keys, (key) => this.partitionOf([key])).size > 1
      return this.#submit([step], undefined, { stepwise, isAcross }).then(([reply = null]) => reply)
    }
    if (step.keys.length > 1) this.partitionOf(step.keys)
    return this.#submit([step]).then(([reply = null]) => reply)
  }

  /** Runs each step by itself. Up to PIPELINE_MAX steps have their places when this returns. */
  runEach(steps: readonly AnyStep[], holder?: Holder): Promise<Reply[]> {
    return this.#runGroups(
      steps,
      steps.map((step) => [step]),
      holder,
    )
  }

  /**
   * As `runEach`, but the steps of each partition take effect together. The partition of the watched keys commits first.
   * @throws WatchFailure, Refusal
   */
  async runTogether(steps: readonly AnyStep[], watched?: Watched, holder?: Holder): Promise<Reply[]> {
    const groups = groupBy(steps, ({ keys }) => this.partitionOf(keys))
    if (watched === undefined) return this.#runGroups(steps, [...groups.values()], holder)
    const partition = this.partitionOf([...watched.keys()])
    const guarded = groups.get(partition) ?? []
    groups.delete(partition)
    const replies = await this.#submit(guarded, watched)
    return this.#runGroups(
      steps,
      [...groups.values()],
      holder,
      new Map(guarded.map((step, i) => [step, replies[i] ?? null])),
    )
  }

  /** −1 for no keys. @throws Refusal if they are in several partitions */
  partitionOf(keys: readonly string[]): number {
    const target = this.#target
    target.topology = this.#calls.core.router.topology
    let partition = -1
    for (const key of keys) {
      target.setKey(this.#calls.region, key)
      if (partition >= 0 && partition !== target.partition) throw crossPartition()
      partition = target.partition
    }
    return partition
  }

  /** Lists about `count` keys. A cursor is partition × 64 + bucket, so any proxy can continue from it. */
  async scan(from: number, pattern: string, count: number): Promise<{ cursor: number; keys: string[] }> {
    const { core, region } = this.#calls
    const { firstPartition, partitionCount } = region.group(core.router.topology)
    const fetch = createPageFetcher(this.#calls, 'scan', undefined)
    const encoded = encodePattern('', pattern)
    const untilMs = this.#ports.clock.monotonicMs() + SCAN_MS
    let keys: string[] = []
    let partition = Math.floor(from / SCAN_BUCKETS)
    let bucket = from % SCAN_BUCKETS
    const end = Math.min(partitionCount, partition + SCAN_PARTITIONS_MAX)
    // The longer it finds too little, the more partitions it asks at once.
    for (let width = 1; partition < end && keys.length < count; width = Math.min(2 * width, SCAN_WIDTH_MAX)) {
      const asked = Array.from({ length: Math.min(width, end - partition) }, (_, i) =>
        fetch(firstPartition + partition + i, i === 0 ? bucket : 0, encoded, count * KEY_BYTES_GUESS),
      )
      for (const page of await Promise.all(asked)) {
        if (page.keys.length > 0) keys = keys.concat(page.keys.filter((key) => isMatchInRedis(key, pattern)))
        bucket = page.nextBucket % SCAN_BUCKETS
        if (page.nextBucket < SCAN_BUCKETS) break
        partition++
      }
      if (this.#ports.clock.monotonicMs() > untilMs) break
    }
    return { cursor: partition < partitionCount ? partition * SCAN_BUCKETS + bucket : 0, keys }
  }

  /** The keys whose values have this type. Nodes know no types, so each value is read. */
  async ofType(keys: readonly string[], type: string): Promise<string[]> {
    const found: string[] = []
    for (let at = 0; at < keys.length; at += TYPE_READS_MAX) {
      const some = keys.slice(at, at + TYPE_READS_MAX)
      const types = await Promise.all(some.map((key) => this.cache.get(key).then(typeOf)))
      found.push(...some.filter((_, i) => types[i] === type))
    }
    return found
  }

  /** Returns the replies in the order of `steps`. A group that fails has its error as the reply of each step. */
  async #runGroups(
    steps: readonly AnyStep[],
    groups: readonly AnyStep[][],
    holder: Holder | undefined,
    replies = new Map<AnyStep, Reply>(),
  ): Promise<Reply[]> {
    let bytes = 0
    let tooLarge: Reply | undefined
    let heldBytes = 0
    let isWanted = true
    const account = (): void => {
      const more = steps.length * STEP_BYTES + Math.min(bytes, REPLY_BYTES_MAX) - heldBytes
      if (more < ACCOUNTING_BYTES) return
      heldBytes += more
      isWanted = holder?.hold(more) ?? true
    }
    account()
    const run = async (group: AnyStep[]): Promise<void> => {
      const results = await this.#submit(group).catch((error: unknown) =>
        Array<Reply>(group.length).fill(toReplyError(error)),
      )
      for (const [i, step] of group.entries()) {
        const reply = results[i] ?? null
        bytes += replyBytes(reply)
        if (bytes > REPLY_BYTES_MAX) tooLarge ??= replyTooLarge()
        replies.set(step, tooLarge !== undefined && replyBytes(reply) > replyBytes(null) ? tooLarge : reply)
      }
      if (bytes >= ACCOUNTING_BYTES) account()
      if (!isWanted) replies.clear()
    }
    const running: Promise<void>[] = []
    let runningSteps = 0
    for (const group of groups) {
      if (runningSteps >= PIPELINE_MAX) {
        await Promise.all(running.splice(0))
        runningSteps = 0
        isWanted = holder?.hold(0) ?? true
      }
      if (!isWanted) break
      runningSteps += group.length
      running.push(run(group))
    }
    await Promise.all(running)
    if (heldBytes > 0) holder?.hold(-heldBytes)
    if (!isWanted) throw connectionClosed()
    return steps.map((step) => replies.get(step) ?? null)
  }

  /** Returns undefined if the step has to go through the queue. */
  #callIfIdle(step: AnyStep): Promise<Reply> | undefined {
    return !step.needsTypeCheck && this.#queue.isIdle(step.keys[0] ?? '')
      ? this.#executor.call(step)
      : undefined
  }

  #submit(
    steps: readonly AnyStep[],
    watched?: Watched,
    more?: Pick<Job, 'stepwise' | 'isAcross'>,
  ): Promise<Reply[]> {
    const only = steps.length === 1 && watched === undefined ? steps[0] : undefined
    const called = only && this.#callIfIdle(only)
    if (called !== undefined) return called.then((reply) => [reply])
    const keys =
      only?.keys.length === 1
        ? only.keys
        : [...new Set([...steps.flatMap((step) => step.keys), ...(watched?.keys() ?? [])])]
    // An earlier job may need a whole timeout to succeed.
    const deadlineMs = this.#ports.clock.monotonicMs() + 2 * this.#calls.core.settings.timeoutMs
    return new Promise((resolve, reject) =>
      this.#queue.add(keys, { steps, watched, deadlineMs, resolve, reject, ...more }),
    )
  }
}
