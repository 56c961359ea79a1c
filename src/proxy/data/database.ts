/**
 * Implements a Redis database on one region, accessed through one cache client. Splits the steps of a command or
 * transaction by partition.
 */

import type { Cache } from '../../client/cache.ts'
import type { CacheClient } from '../../client/cache-client.ts'
import { RegionCalls } from '../../client/calls/region-calls.ts'
import { RegionHandle, Target } from '../../client/calls/target.ts'
import { createPageFetcher, encodePattern, SCAN_BUCKETS } from '../../client/searches/scan.ts'
import { PIPELINE_MAX, REPLY_BYTES_MAX, STEP_BYTES } from '../limits.ts'
import { connectionClosed, crossPartition, replyTooLarge, toReplyError } from '../resp/errors.ts'
import { type Reply, replyBytes } from '../resp/reply.ts'
import type { AnyStep } from './draft.ts'
import { Executor, type ExecutorPorts, type Job } from './executor.ts'
import { KeyQueue } from './key-queue.ts'
import { isMatchInRedis } from './names.ts'
import type { Watched } from './transaction.ts'
import { typeOf, type Value } from './values.ts'

/** The limits of one SCAN call: the number of partitions that it visits, and its duration. */
const SCAN_PARTITIONS_MAX = 1024
const SCAN_MS = 250
const SCAN_WIDTH_MAX = 128
const KEY_BYTES_GUESS = 32
/**
 * A running command reports its memory use to the proxy's shared limit only in increments of at least this many bytes.
 */
const ACCOUNTING_BYTES = 16 * 1024
/** The number of values that are read concurrently to determine their types. */
const TYPE_READS_MAX = 16

/** Counts the memory of a running command towards the limit that all connections share. */
export interface MemoryHolder {
  /** Reserves `bytes`, or releases memory if the number is negative. Returns false once the connection is closed. */
  hold(bytes: number): boolean
}

export class Database {
  readonly cache: Cache<Value>
  readonly #calls: RegionCalls
  readonly #target: Target
  readonly #executor: Executor
  readonly #queue: KeyQueue
  readonly #ports: ExecutorPorts
  /** The latest topology in which `exists` has found the region. */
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

  /** Runs one step. The step is queued synchronously, so later commands on its keys cannot overtake it. */
  run(step: AnyStep): Promise<Reply> {
    const called = this.#callIfIdle(step)
    if (called !== undefined) return called
    const { stepwise } = step
    if (stepwise !== undefined) {
      const isAcross = Map.groupBy(step.keys, (key) => this.partitionOf([key])).size > 1
      return this.#submit([step], undefined, { stepwise, isAcross }).then(([reply = null]) => reply)
    }
    if (step.keys.length > 1) this.partitionOf(step.keys)
    return this.#submit([step]).then(([reply = null]) => reply)
  }

  /**
   * Runs each step independently. The first PIPELINE_MAX steps are queued synchronously, ahead of any later command.
   */
  runEach(steps: readonly AnyStep[], holder?: MemoryHolder): Promise<Reply[]> {
    return this.#runGroups(
      steps,
      steps.map((step) => [step]),
      holder,
    )
  }

  /**
   * Runs the steps with one atomic commit per partition. If keys are being watched (WATCH), their partition commits
   * first.
   * @throws WatchFailure, Refusal
   */
  async runTogether(steps: readonly AnyStep[], watched?: Watched, holder?: MemoryHolder): Promise<Reply[]> {
    const groups = Map.groupBy(steps, ({ keys }) => this.partitionOf(keys))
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

  /** Returns the partition of the keys, or −1 for an empty list. @throws Refusal if the keys span several partitions */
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

  /**
   * Lists about `count` keys. The cursor is `partition * 64 + bucket`. It refers to no state in this proxy, so any
   * other proxy can continue the scan.
   */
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
    // Double the number of partitions that are queried in parallel after each round that finds too few keys.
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

  /**
   * Returns the keys whose values have this Redis type. Each value must be read, because nodes do not know Redis types.
   */
  async ofType(keys: readonly string[], type: string): Promise<string[]> {
    const found: string[] = []
    for (let at = 0; at < keys.length; at += TYPE_READS_MAX) {
      const some = keys.slice(at, at + TYPE_READS_MAX)
      const types = await Promise.all(some.map((key) => this.cache.get(key).then(typeOf)))
      found.push(...some.filter((_, i) => types[i] === type))
    }
    return found
  }

  /**
   * Runs each group as one job, and returns the replies in the order of `steps`. If a group fails, each of its steps
   * gets the error as its reply.
   */
  async #runGroups(
    steps: readonly AnyStep[],
    groups: readonly AnyStep[][],
    holder: MemoryHolder | undefined,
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

  /**
   * Runs the step as a direct client call if no job is queued for its key. Returns undefined if the step must be
   * queued.
   */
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
    // Allow twice the timeout, because an earlier job in the queue may need a whole timeout to succeed.
    const deadlineMs = this.#ports.clock.monotonicMs() + 2 * this.#calls.core.settings.timeoutMs
    return new Promise((resolve, reject) =>
      this.#queue.add(keys, { steps, watched, deadlineMs, resolve, reject, ...more }),
    )
  }
}
