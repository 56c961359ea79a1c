/**
 * Checks all data of a cluster after it has healed:
 *
 * - Every cold (rarely written) entry matches the model in test/support/workloads/cold-entries.ts.
 * - Every replica equals its primary in all entries of all regions, byte for byte.
 * - Every replica still has the results of the writes that a silent client might retry.
 * - No partition is being copied, and no large value is still buffered for such a copy.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import type { BootstrapRegion } from '../../../src/control/node-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { COLD, COLD_ROWS, ColdEntries } from '../../support/workloads/cold-entries.ts'
import { contentOf } from '../../support/workloads/version-witness.ts'
import { unhealed } from './healing.ts'
import { partitionOfKey } from './partition-history.ts'

/**
 * The regions of the cold (rarely written) entries. Their budgets protect the entries from eviction in a full cluster.
 */
export const COLD_REGIONS: readonly Partial<BootstrapRegion>[] = [
  { name: COLD, sizeBytes: 64 * 2 ** 20, minInSync: 1 },
  { name: COLD_ROWS, write: 'behind', sizeBytes: 64 * 2 ** 20, maxPendingBytes: 64 * 2 ** 20, minInSync: 1 },
]

const REST_MS_MAX = 60_000
/**
 * How long every replica must keep the result of a write in case the client retries. This is shorter than the time
 * after which nodes discard the results of an idle client.
 */
const OUTCOMES_MS = 50_000
const SHOWN = 3

/** Writes, changes and checks the cold entries. The caller must advance the virtual time while a method runs. */
export class WholeData {
  readonly #cluster: TestCluster
  readonly #entries: ColdEntries
  readonly #random: SeededRandom
  /**
   * The `recoveredAt` epoch of each partition at the previous check. A different value now means that the partition has
   * since been recovered after losing its in-sync replicas.
   */
  #recoveredAt: readonly number[] = []
  /** The write results that each partition must keep for retries, because the client never confirmed receiving them. */
  #outcomes: readonly (readonly string[])[] = []
  #writtenMs = 0
  #clients = 0

  constructor(cluster: TestCluster, count?: number) {
    this.#cluster = cluster
    this.#entries = new ColdEntries(count)
    this.#random = new SeededRandom(cluster.random.uint32())
  }

  /** Writes the cold entries. Call this before the faults, and before other clients write. */
  async write(): Promise<void> {
    await this.#withClient(30_000, async (client) => {
      await this.#entries.write(client)
      this.#writtenMs = this.#cluster.time.monotonicMs()
      await Promise.all(Array.from({ length: 32 }, (_, i) => client.region(COLD).increment(`last:${i}`)))
    })
    const [problem] = await this.#waitUntilIdle()
    if (problem !== undefined) throw new Error(`no rest after the cold entries were written: ${problem}`)
    // A partition that has just moved may still have results that the client has confirmed to its previous primary.
    const sessions = this.#planes().flatMap(({ replicator }) => [...replicator.operations.all()])
    const isConfirmed = (low: number, counter: number): boolean =>
      sessions.some((session) => session.low === low && counter < session.watermark)
    this.#outcomes = this.#replicas().map(([primary], partition) =>
      outcomesOf(primary, partition, isConfirmed),
    )
  }

  /** Changes some entries every `everyMs` for as long as `goesOn` returns true. */
  change(everyMs: number, goesOn: () => boolean): Promise<void> {
    return this.#withClient(5000, async (client) => {
      while (goesOn()) await Promise.all([this.#entries.change(client), sleep(this.#cluster.time, everyMs)])
    })
  }

  /**
   * Waits until the cluster has healed, and checks all data.
   * @param mayLose whether writes may be missing from partitions that have lost their in-sync replicas since the last
   * check
   * @returns the problems found
   */
  async check(mayLose = true): Promise<string[]> {
    const unrest = await this.#waitUntilIdle()
    if (unrest.length > 0) return unrest.slice(0, SHOWN)
    const problems = this.#replicas().flatMap((planes, partition) => this.#compare(planes, partition))
    const { topology } = this.#planes()[0] as DataPlane
    const before = this.#recoveredAt
    this.#recoveredAt = topology.partitions.map(({ recoveredAt }) => recoveredAt)
    const isLost = (region: string, key: string): boolean => {
      const regionId = topology.regions.find(({ name }) => name === region)?.regionId
      const partition = partitionOfKey(key, topology.groups[0]?.partitionCount ?? 0, regionId)
      return mayLose && this.#recoveredAt[partition] !== (before[partition] ?? 0)
    }
    const wrong = await this.#withClient(30_000, (client) => this.#entries.differences(client, isLost))
    if (wrong.length > 0)
      problems.unshift(`${wrong.length} cold entries are wrong: ${wrong.slice(0, SHOWN).join('; ')}`)
    return problems.slice(0, SHOWN)
  }

  #compare(planes: readonly DataPlane[], partition: number): string[] {
    const problems: string[] = []
    const contents = planes.map(({ engine }) => contentOf(engine, partition))
    const [wanted = new Map<string, string>()] = contents
    const isRecent = this.#cluster.time.monotonicMs() - this.#writtenMs < OUTCOMES_MS
    planes.forEach((plane, i) => {
      const at = `${nameOf(plane)}/${partition}`
      const held = contents[i] ?? wanted
      const odd = [...wanted.keys(), ...held.keys()].find((name) => held.get(name) !== wanted.get(name))
      if (odd !== undefined) problems.push(`${at} differs from its primary in ${odd}`)
      if (!isRecent || plane.topology.partitions[partition]?.recoveredAt !== 0) return
      const known = new Set(outcomesOf(plane, partition))
      if (this.#outcomes[partition]?.some((outcome) => !known.has(outcome)))
        problems.push(`${at} lacks the outcome of an operation that may be retried`)
    })
    return problems
  }

  /**
   * Waits until the cluster has healed and no partition is being copied.
   * @returns the remaining problems if that takes too long, and otherwise an empty list
   */
  async #waitUntilIdle(): Promise<string[]> {
    for (let waitedMs = 0; ; waitedMs += 100) {
      const nodes = this.#cluster.nodes.filter(({ core }) => core !== undefined)
      const problems = [...unhealed({ nodes }), ...this.#planes().flatMap(leftovers)]
      if (problems.length === 0 || waitedMs >= REST_MS_MAX) return problems
      await sleep(this.#cluster.time, 100)
    }
  }

  #planes(): DataPlane[] {
    return this.#cluster.nodes.flatMap(({ core }) => core?.dataPlane ?? [])
  }

  /** Returns the data planes of each partition's in-sync replicas, with the primary first. */
  #replicas(): DataPlane[][] {
    const planes = this.#planes()
    return (planes[0]?.topology.partitions ?? []).map(({ inSync }) =>
      inSync.flatMap((node) => planes.filter(({ replicator }) => replicator.self === node)),
    )
  }

  /**
   * Runs `use` with a new client, and then crashes the client's process. The client therefore flushes nothing, and
   * never confirms that it has received its last results.
   */
  async #withClient<T>(timeout: number, use: (client: Cache) => Promise<T>): Promise<T> {
    const { network, nodes } = this.#cluster
    const host = this.#cluster.clientHost(`cold-${this.#clients++}`)
    const ports = { clock: host, scheduler: host, random: this.#random, dialer: network.dialer(host) }
    const settings = { nodes: nodes.map(({ address }) => address), timeout, compression: false as const }
    try {
      return await use(openLazyClient(ports, resolveSettings(settings)))
    } finally {
      host.crash()
      network.crash(host)
    }
  }
}

function nameOf({ topology, replicator }: DataPlane): string | undefined {
  return topology.nodes[replicator.self]?.nodeId
}

function outcomesOf(
  plane: DataPlane | undefined,
  partition: number,
  isLeftOut?: (low: number, counter: number) => boolean,
): string[] {
  return [...(plane?.replicator.operations.all() ?? [])].flatMap((session) =>
    session
      .outcomesOf(partition)
      .filter(({ counter }) => isLeftOut?.(session.low, counter) !== true)
      .map(({ counter, sequence }) => `${session.low}/${counter}@${sequence}`),
  )
}

function leftovers(plane: DataPlane): string[] {
  const { catchUp, stagedValues } = plane.replicator
  const counts = { 'copies under way': catchUp.syncs.sessionCount, 'staged values': stagedValues }
  return Object.entries(counts).flatMap(([what, count]) =>
    count === 0 ? [] : [`${nameOf(plane)} has ${count} ${what}`],
  )
}
