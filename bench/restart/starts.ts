/**
 * The first part of `npm run bench -- restart`, which measures how long three nodes take from process start until they
 * serve requests. The nodes are real processes that run from dist on loopback, with snapshots enabled. A client
 * connects while the nodes start, and the time to import the client's code is not counted.
 *
 * - *new cluster* is the time from the start of all processes to the first acknowledged write.
 * - *whole cluster* is measured in the same way, but all nodes were stopped and must load their data from snapshots.
 *   Every key is then read.
 * - *one node* is the time until a killed and restarted node is in sync in every partition, and until it is again the
 *   primary of as many partitions as before.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../src/client/cache.ts'
import type { ConnectOptions } from '../../src/client/options/client-options.ts'
import type { ClusterNode } from '../../test/harness/cluster/cluster-node.ts'
import { ProcessCluster } from '../../test/harness/cluster/process-cluster.ts'
import { fromDist } from '../../test/harness/dist.ts'
import { nowMs, pollUntil } from '../../test/harness/monotonic.ts'
import { DirectNetwork } from '../../test/harness/network/direct-network.ts'
import { median } from '../../test/harness/statistics.ts'
import { TopologyWatch } from '../../test/harness/topology-watch.ts'

export interface StartsOptions {
  readonly startEntries: number
  readonly rounds: number
  readonly partitions: number
  readonly firstPort: number
  readonly build: string
}

/** The startup time of one scenario in each round, and the limit for the median of these times. */
export interface StartFigure {
  readonly name: string
  readonly seconds: readonly number[]
  readonly limitSeconds?: number
}

const NODES = 3
const VALUE = 'v'.repeat(200)
const KEYS_AT_ONCE = 1000
const POLL_MS = 5
const SNAPSHOT_SECONDS = 4
const SNAPSHOT_TIMEOUT_MS = 60_000
/**
 * How long to wait for a restarted node to become the primary of its share of the partitions again. If the wait times
 * out, the timeout is recorded as the measured time.
 */
const LEADS_TIMEOUT_MS = 40_000
const CALL_MS = 20_000
/**
 * A restarted node counts as recovered once it is the primary of at least this fraction of its fair share of
 * partitions. The fraction is below 1 because the hash ring permits some imbalance.
 */
const LEADS_SHARE = 0.95

export async function measureStarts(folder: string, options: StartsOptions): Promise<readonly StartFigure[]> {
  const founded: number[] = []
  const whole: number[] = []
  const allRead: number[] = []
  const inSync: number[] = []
  const leads: number[] = []
  for (let round = 0; round < options.rounds; round++) {
    const bench = new Starts(join(folder, `starts-${round}`), options)
    try {
      founded.push(await bench.found())
      await bench.fill()
      const again = await bench.restartAll()
      whole.push(again.firstWrite)
      allRead.push(again.allRead)
      const one = await bench.restartOne()
      inSync.push(one.inSync)
      leads.push(one.leads)
    } finally {
      await bench.close()
    }
  }
  return [
    { name: 'new cluster, first write', seconds: founded, limitSeconds: 2 },
    { name: 'whole cluster from snapshots, first write', seconds: whole, limitSeconds: 3 },
    { name: 'whole cluster from snapshots, every key read', seconds: allRead },
    { name: 'one node, in sync', seconds: inSync },
    { name: 'one node, leads again', seconds: leads, limitSeconds: 5 },
  ]
}

export function renderStarts(figures: readonly StartFigure[], entries: number): string[] {
  return [
    `starts of ${NODES} nodes, ${entries} entries of ${VALUE.length} bytes`,
    ...figures.map(({ name, seconds, limitSeconds }) => {
      const limit = limitSeconds === undefined ? '' : `; limit ${limitSeconds} s`
      return `${name}: ${median(seconds).toFixed(2)} s (${seconds.map((one) => one.toFixed(2)).join(', ')})${limit}`
    }),
  ]
}

/** Returns a description of each startup time whose median exceeds its limit. */
export function exceededStartLimits(figures: readonly StartFigure[]): string[] {
  return figures.flatMap(({ name, seconds, limitSeconds = Number.POSITIVE_INFINITY }) =>
    median(seconds) <= limitSeconds ? [] : [`${name}: ${median(seconds).toFixed(2)} s`],
  )
}

type Connect = (options: ConnectOptions) => Promise<Cache<string>>

/** Starts and restarts one cluster, and measures the startup times. */
class Starts {
  readonly #folder: string
  readonly #options: StartsOptions
  readonly #keys: readonly string[]
  #cluster: ProcessCluster | undefined

  constructor(folder: string, options: StartsOptions) {
    this.#folder = folder
    this.#options = options
    this.#keys = Array.from({ length: options.startEntries }, (_, i) => `key-${i}`)
  }

  async close(): Promise<void> {
    await this.#cluster?.[Symbol.asyncDispose]()
  }

  /** Starts a new cluster, and returns the number of seconds until its first write is acknowledged. */
  async found(): Promise<number> {
    const { firstPort, build, partitions } = this.#options
    const { connect } = await fromDist<{ connect: Connect }>(build, 'index.js')
    const beganMs = nowMs()
    const starting = ProcessCluster.start({
      ...{ nodes: NODES, spares: 0, network: new DirectNetwork(firstPort), build, folder: this.#folder },
      partitions,
      smallDisk: false,
      falseClock: false,
      snapshots: { interval: `${SNAPSHOT_SECONDS}s`, bytesPerSecond: '1gb' },
    })
    const [cluster, seconds] = await Promise.all([starting, this.#firstWrite(connect, beganMs)])
    this.#cluster = cluster
    return seconds
  }

  /** Stores the entries, and waits until the snapshots of all nodes have them. */
  async fill(): Promise<void> {
    await this.#withClient(async (cache) => {
      await this.#inParts(async (keys) => {
        await cache.mset(
          keys.map((key) => [key, VALUE] as const),
          { timeout: CALL_MS },
        )
      })
    })
    await pollUntil('the snapshots have all entries', SNAPSHOT_TIMEOUT_MS, POLL_MS, () =>
      this.#nodes.every(({ id }) => this.#snapshotEntries(id) >= this.#keys.length),
    )
  }

  async restartAll(): Promise<{ readonly firstWrite: number; readonly allRead: number }> {
    const { connect } = await fromDist<{ connect: Connect }>(this.#options.build, 'index.js')
    // The nodes stop in order, because a crash would leave the cache empty.
    await Promise.all(this.#nodes.map((node) => node.stop()))
    const beganMs = nowMs()
    const starting = Promise.all(this.#nodes.map((node) => node.start()))
    const [firstWrite] = await Promise.all([this.#firstWrite(connect, beganMs), starting])
    await this.#withClient(async (cache) => {
      await this.#inParts(async (keys) => {
        const found = await cache.mget(keys, { timeout: CALL_MS })
        const missing = found.filter((value) => value !== VALUE).length
        if (missing > 0) throw new Error(`${missing} of ${keys.length} entries did not come back`)
      })
    })
    return { firstWrite, allRead: secondsSince(beganMs) }
  }

  async restartOne(): Promise<{ readonly inSync: number; readonly leads: number }> {
    const node = this.#nodes[NODES - 1] as ClusterNode
    const watch = await TopologyWatch.open(this.#addresses)
    try {
      const place = (): number =>
        watch.topology.nodes.findIndex(({ nodeId, state }) => nodeId === node.id && state === 'active')
      const isInSync = (): boolean => {
        const at = place()
        return at >= 0 && watch.topology.partitions.every(({ inSync }) => inSync.includes(at))
      }
      const led = (): number => {
        const at = place()
        return watch.topology.partitions.filter(({ primary }) => primary === at).length
      }
      const share = this.#options.partitions / NODES
      await pollUntil('every copy is in sync', LEADS_TIMEOUT_MS, POLL_MS, () => watch.problem() === undefined)
      await node.kill()
      await pollUntil('the others go on without it', LEADS_TIMEOUT_MS, POLL_MS, () =>
        watch.topology.partitions.every(({ inSync }) => inSync.length === NODES - 1),
      )
      const beganMs = nowMs()
      await node.start()
      await pollUntil('it is in sync', LEADS_TIMEOUT_MS, POLL_MS, isInSync)
      const inSync = secondsSince(beganMs)
      while (led() < share * LEADS_SHARE && nowMs() - beganMs < LEADS_TIMEOUT_MS) await sleep(POLL_MS)
      return { inSync, leads: secondsSince(beganMs) }
    } finally {
      await watch.close()
    }
  }

  get #nodes(): readonly ClusterNode[] {
    return this.#cluster?.nodes ?? []
  }

  get #addresses(): readonly string[] {
    return Array.from({ length: NODES }, (_, at) => `127.0.0.1:${this.#options.firstPort + at}`)
  }

  async #firstWrite(connect: Connect, beganMs: number): Promise<number> {
    await using cache = await connect({ nodes: this.#addresses, connectTimeout: 2 * CALL_MS })
    await cache.set('first', VALUE, { timeout: CALL_MS })
    return secondsSince(beganMs)
  }

  async #withClient(run: (cache: Cache<string>) => Promise<void>): Promise<void> {
    const { connect } = await fromDist<{ connect: Connect }>(this.#options.build, 'index.js')
    await using cache = await connect({ nodes: this.#addresses })
    await run(cache)
  }

  async #inParts(run: (keys: readonly string[]) => Promise<void>): Promise<void> {
    for (let at = 0; at < this.#keys.length; at += KEYS_AT_ONCE)
      await run(this.#keys.slice(at, at + KEYS_AT_ONCE))
  }

  #snapshotEntries(id: string): number {
    const lines = readFileSync(join(this.#folder, `${id}.log`), 'utf8').split('\n')
    const last = lines.findLast((line) => line.includes('"msg":"snapshot"'))
    return Number(/"entries":(\d+)/.exec(last ?? '')?.[1] ?? 0)
  }
}

function secondsSince(beganMs: number): number {
  return (nowMs() - beganMs) / 1000
}
