/**
 * Simulates a cluster whose processes all crash at once, repeatedly. A crash can happen at any moment: while snapshots
 * are written, loaded or removed, or while partitions recover from the previous crash. The disks lose unsynced data,
 * and may hang or be full for a while. Sometimes the nodes are told to stop in order, and only some crash, before or
 * during their stop. The seed determines the whole run.
 *
 * Although all memory is lost each time, these invariants must hold:
 * - A key of the default region is missing or has its newest value, never one whose replacement was acknowledged.
 * - A key of a region with `keepAfterLoss` has a value that it had at some moment since the last snapshots before the
 *   crash, never an older or unknown value.
 * - Versions increase. No version is assigned twice, and none goes backwards.
 * - Expired entries are gone.
 * - Every listed snapshot can be read completely.
 * - The cluster heals within a time limit.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep, within } from '../../../src/kernel/timing/sleep.ts'
import { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { immediateCompression } from '../../../src/snapshot/compression.ts'
import { SnapshotLibrary } from '../../../src/snapshot/snapshot-library.ts'
import { simulatedSnapshotStore } from '../../../src/testing/simulated-snapshot-store.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { unhealed } from './healing.ts'
import { RunLog } from './run-log.ts'

export interface DisasterReport {
  readonly seed: number
  readonly violations: readonly string[]
  readonly disasters: number
  readonly operations: number
  /** The number of snapshots that were verified by reading every byte. */
  readonly verified: number
  /** The number of keys that a crash rolled back to a state before their last write. */
  readonly rolledBack: number
  /**
   * The number of keys that were found after all processes had crashed, which shows that partitions were restored from
   * snapshots.
   */
  readonly found: number
  /** The number of keys of the default region that were found, because their partitions had stopped in order. */
  readonly resumed: number
}

interface Written {
  /** The written value, or undefined for a delete. */
  readonly value: string | undefined
  readonly expiresAtMs: number
  readonly version: Version | undefined
  readonly calledMs: number
  /** When the write was acknowledged, or undefined if it is unknown whether the write took effect. */
  readonly doneMs: number | undefined
}

interface Key {
  readonly name: string
  readonly region: string
  /** All writes whose value the key may currently hold, oldest first. The first write certainly took effect. */
  written: Written[]
  newest: Version
}

const KEYS_PER_WRITER = 25
const WRITERS = 3
/** The region with `keepAfterLoss`. */
const KEPT = 'kept'
const REGIONS = [KEPT, 'default']
const NOTHING: Written = { value: undefined, expiresAtMs: 0, version: undefined, calledMs: 0, doneMs: 0 }
/**
 * The time within which the cluster must recover from a crash. The limit leaves time for the first restarted node to
 * wait for the other nodes, load its snapshot and take over the partitions.
 */
const HEAL_MS_MAX = 120_000
/** The longest that writing a snapshot takes with a rate limit. `WRITING_MS` is the bound without a rate limit. */
const WRITING_SLOWLY_MS = 4000
const WRITING_MS = 500
const STOP_MS_MAX = 10_000
const NOISE_BYTES = 200_000

export function disaster(seed: number, trace?: (line: string) => void): Promise<DisasterReport> {
  return new Disaster(seed, trace).run()
}

class Disaster {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #cluster: TestCluster
  readonly #log: RunLog
  readonly #intervalMs: number
  readonly #isSlow: boolean
  /** Random text that pads the values so that they cannot be compressed. */
  readonly #noise: string
  readonly #keys: Key[] = []
  #isOver = false
  #operations = 0
  #disasters = 0
  #verified = 0
  #rolledBack = 0
  #found = 0
  #resumed = 0

  constructor(seed: number, trace: ((line: string) => void) | undefined) {
    this.#seed = seed
    this.#random = new SeededRandom(seed ^ 0x00d1_5a57)
    this.#intervalMs = this.#between(1000, 4000)
    this.#isSlow = this.#chance(0.5)
    this.#noise = Array.from({ length: NOISE_BYTES }, () => String.fromCharCode(this.#between(97, 122))).join(
      '',
    )
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, trace)
    this.#cluster = new TestCluster({
      seed,
      nodes: this.#between(3, 4),
      regions: [{ name: KEPT, keepAfterLoss: true }],
      node: {
        partitionCount: this.#between(3, 6),
        onMajorityLoss: 'serve',
        snapshots: {
          intervalMs: this.#intervalMs,
          onStop: true,
          keepFulls: this.#between(1, 2),
          bytesPerSecond: this.#isSlow ? 200_000 : 0,
        },
      },
      log: (nodeId) => this.#log.of(nodeId),
    })
  }

  async run(): Promise<DisasterReport> {
    const { time } = this.#cluster
    try {
      await this.#cluster.start()
      const writers = await Promise.all(Array.from({ length: WRITERS }, (_, i) => this.#writer(i)))
      for (let round = this.#between(2, 4); round > 0; round--) {
        await time.advance(this.#between(500, 3 * this.#intervalMs + 3000))
        await this.#crashAllNodes()
        await this.#heal()
        await this.#checkAllKeys()
      }
      this.#isOver = true
      await this.#cluster.run(Promise.all(writers.map(({ done }) => done)), 60_000)
      for (const node of this.#cluster.nodes) this.#kill(node)
      for (const node of this.#cluster.nodes) await this.#verify(node)
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    this.#cluster.close()
    return {
      seed: this.#seed,
      violations: this.#log.violations,
      disasters: this.#disasters,
      operations: this.#operations,
      verified: this.#verified,
      rolledBack: this.#rolledBack,
      found: this.#found,
      resumed: this.#resumed,
    }
  }

  /** Starts a client that writes its own set of keys, one operation at a time. */
  async #writer(number: number): Promise<{ done: Promise<void> }> {
    const name = `client-${number}`
    const cache = await this.#cluster.connect<string>({ timeout: 1500, connectTimeout: 20_000 }, name)
    const keys = REGIONS.flatMap((region) =>
      Array.from({ length: KEYS_PER_WRITER }, (_, i) => ({
        name: `${region}-${number}-${i}`,
        region,
        written: [NOTHING],
        newest: { partitionEpoch: 0, sequence: 0 } as Version,
      })),
    )
    this.#keys.push(...keys)
    const host = this.#cluster.clientHost(name)
    const go = async (): Promise<void> => {
      for (let counter = 0; !this.#isOver; counter++) {
        await new Promise<void>((resolve) => host.after(uniform(this.#random) * 20, resolve))
        if (this.#looking) continue
        const key = keys[this.#between(0, keys.length - 1)] as Key
        await this.#writeOne(cache.region(key.region), key, `${number}.${counter}`)
      }
    }
    return { done: go() }
  }

  async #writeOne(cache: Cache<string>, key: Key, value: string): Promise<void> {
    const { time } = this.#cluster
    const calledMs = time.monotonicMs()
    const dice = uniform(this.#random)
    const ttl = dice < 0.2 ? this.#between(500, 8000) : 0
    let version: Version | undefined
    let doneMs: number | undefined
    const isDelete = dice > 0.85
    const from = this.#between(0, NOISE_BYTES / 2)
    const bytes = this.#chance(0.02) ? this.#between(66_000, 90_000) : this.#between(0, 6000)
    const whole = `${value}:${this.#noise.slice(from, from + bytes)}`
    try {
      if (isDelete) await cache.delete(key.name)
      else version = await cache.set(key.name, whole, ttl === 0 ? {} : { ttl })
      doneMs = time.monotonicMs()
      this.#operations++
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      if (error.code === 'INVALID_ARGUMENT') throw error
      // The client repeats a failed delete, so it may take effect whatever its error says.
      if (error.code !== 'OUTCOME_UNKNOWN' && !isDelete) return
    }
    const expiresAtMs = isDelete || ttl === 0 ? Number.POSITIVE_INFINITY : calledMs + ttl
    key.written.push({ value: isDelete ? undefined : value, expiresAtMs, version, calledMs, doneMs })
    if (version !== undefined) this.#checkVersionIncreases(key, version)
  }

  #checkVersionIncreases(key: Key, version: Version): void {
    if (compareVersions(version, key.newest) <= 0)
      this.#log.violation(`${key.name}: version ${text(version)} after ${text(key.newest)}`)
    key.newest = version
  }

  async #crashAllNodes(): Promise<void> {
    const { time, nodes } = this.#cluster
    this.#disasters++
    // Sometimes choose a node whose snapshot disk has a fault around the time of the crash.
    const ill = this.#chance(0.3) ? nodes[this.#between(0, nodes.length - 1)] : undefined
    const illness = this.#chance(0.5) ? 'full' : 'hangs'
    const disk = ill?.snapshotDisk
    // Inject the disk fault only half of the time. The cluster must recover even with the fault, from the snapshots of
    // the other nodes or from this node's older snapshots.
    const isHarmless = this.#chance(0.5)
    if (disk !== undefined && !isHarmless) {
      this.#log.say(`the snapshot disk of ${ill?.nodeId} ${illness}`)
      disk[illness] = true
    }
    await time.advance(this.#between(0, 300) / 10)
    const spreadMs = this.#chance(0.5) ? 0 : this.#between(1, 400)
    this.#log.say(`ALL END, within ${spreadMs} ms`)
    this.#endedMs = time.monotonicMs() + spreadMs
    const orderlyShare = this.#chance(0.4) ? 0.8 : 0
    const endings = nodes.map(async (node) => {
      await sleep(time, uniform(this.#random) * spreadMs)
      if (this.#chance(orderlyShare)) {
        this.#log.say(`${node.nodeId} stops`)
        const patienceMs = this.#chance(0.2) ? this.#between(0, 500) : STOP_MS_MAX
        await within(time, patienceMs, this.#cluster.stopNode(node), () => undefined)
      }
      this.#kill(node)
    })
    await this.#cluster.run(Promise.all(endings), 2 * STOP_MS_MAX)
    for (const node of nodes) if (this.#chance(0.2)) await this.#verify(node)
    // Usually pause the writers until all keys have been checked, because new writes would hide lost ones.
    this.#looking = this.#chance(0.8)
    if (disk !== undefined) disk[illness] = false
    await time.advance(this.#between(0, 6000))
    for (const node of nodes) {
      time.after(this.#between(0, 3000), () => this.#start(node))
      // Sometimes kill the node a second time, while it loads its snapshot, rejoins the cluster, or recovers its
      // partitions.
      if (!this.#chance(0.3)) continue
      time.after(this.#between(3000, 7000), () => {
        this.#kill(node)
        time.after(this.#between(10, 2000), () => this.#start(node))
      })
    }
    await time.advance(10_000)
  }

  #endedMs = 0
  /** Whether the writers are paused so that the keys can be checked. */
  #looking = false

  #kill(node: TestNode): void {
    if (node.core === undefined) return
    this.#log.say(`${node.nodeId} ends; writing ${node.core.status().snapshots?.isWriting}`)
    this.#cluster.killNode(node, { what: this.#chance(0.2) ? 'power' : 'process' })
  }

  #start(node: TestNode): void {
    if (node.core !== undefined) return
    this.#log.say(`${node.nodeId} starts`)
    this.#cluster.startNode(node)
  }

  async #heal(): Promise<void> {
    const { time } = this.#cluster
    const startMs = time.monotonicMs()
    let problems = unhealed(this.#cluster)
    while (problems.length > 0) {
      if (time.monotonicMs() - startMs > HEAL_MS_MAX) {
        for (const problem of problems.slice(0, 3)) this.#log.violation(`not healed: ${problem}`)
        return
      }
      await time.advance(100)
      problems = unhealed(this.#cluster)
    }
    this.#log.say(`healed after ${Math.round(time.monotonicMs() - startMs)} ms`)
  }

  /**
   * Pauses the writers, and checks that no key was rolled back further than the last snapshots before the crash.
   * `floorMs` is the earliest time at which those snapshots can have started. Each key must have a value that it had at
   * or after that time. A key of the default region must have its newest value or none.
   */
  async #checkAllKeys(): Promise<void> {
    const { time } = this.#cluster
    this.#looking = true
    await time.advance(4000)
    const reader = await this.#cluster.connect<string>({ timeout: 10_000 }, 'reader')
    const writingMs = this.#isSlow ? WRITING_SLOWLY_MS : WRITING_MS
    const floorMs = this.#endedMs - Math.max(this.#intervalMs, writingMs) - writingMs
    for (const key of this.#keys) {
      const entry = await this.#cluster.run(reader.region<string>(key.region).getEntry(key.name), 30_000)
      const value = entry?.value.split(':')[0]
      if (key.region === KEPT) this.#judge(key, value, entry?.version, floorMs)
      else if (entry === undefined) key.written = [NOTHING]
      else this.#judge(key, value, entry.version, Number.POSITIVE_INFINITY)
    }
    this.#looking = false
  }

  #judge(key: Key, value: string | undefined, version: Version | undefined, floorMs: number): void {
    const nowMs = this.#cluster.time.monotonicMs()
    const { written } = key
    // Find the last write that was acknowledged by `floorMs`. Later writes may have been lost, but earlier values must
    // not reappear.
    const first = written.findLastIndex(({ doneMs }) => doneMs !== undefined && doneMs <= floorMs)
    const since = written.slice(Math.max(0, first))
    const stood = since.findLast((one) =>
      value === undefined ? one.value === undefined || one.expiresAtMs <= nowMs : one.value === value,
    )
    if (stood === undefined) {
      const earlier = written.find((one) => one.value === value)
      this.#log.violation(
        `${key.name} is ${value}${earlier === undefined ? '' : ` of ${earlier.doneMs}`}, but was, from ${floorMs} on: ${since.map((one) => `${one.value} at ${one.calledMs}..${one.doneMs}`).join(', ')}`,
      )
      return
    }
    if (value !== undefined && stood.expiresAtMs + 200 < nowMs)
      this.#log.violation(`${key.name} is still ${value}, which expired at ${stood.expiresAtMs}`)
    if (version !== undefined && stood.version !== undefined && compareVersions(version, stood.version) !== 0)
      this.#log.violation(`${key.name} has version ${text(version)}, and was given ${text(stood.version)}`)
    if (key.region !== KEPT) this.#resumed++
    else if (value !== undefined) this.#found++
    if (stood !== written.at(-1)) this.#rolledBack++
    key.written = [{ ...stood, doneMs: 0 }]
  }

  /**
   * Checks that every snapshot listed on the node's disk is intact. A running node is skipped, because its snapshots
   * keep changing.
   */
  async #verify(node: TestNode): Promise<void> {
    const { host, snapshotDisk } = node
    if (snapshotDisk === undefined || snapshotDisk.hangs) return
    const isFull = snapshotDisk.full
    const work = async (): Promise<void> => {
      const library = await SnapshotLibrary.open({
        store: simulatedSnapshotStore(snapshotDisk),
        compression: immediateCompression,
        clock: host,
        work: new WorkScheduler(host, host),
        random: this.#random,
        log: silentLog,
      })
      for (const { id, error } of library.unusable())
        this.#log.violation(`${node.nodeId}: ${id} can't be used: ${error.message}`)
      for (const { id } of library.list()) {
        const { problems } = await library.verify(id)
        this.#verified++
        for (const { error } of problems)
          this.#log.violation(`${node.nodeId}: ${id} is listed: ${error.message}`)
      }
    }
    if (node.core !== undefined) return
    snapshotDisk.full = false
    await this.#cluster.run(work(), 60_000)
    snapshotDisk.full = isFull
  }

  #chance(share: number): boolean {
    return uniform(this.#random) < share
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }
}

function text({ partitionEpoch, sequence }: Version): string {
  return `${partitionEpoch}.${sequence}`
}
