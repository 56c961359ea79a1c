/**
 * Runs clients that load with `returnEarly`, change entries and read them, while streams break and nodes fail. Three
 * properties must hold:
 *
 * - No read returns a value older than a change that was acknowledged before the read began.
 * - A client reads the value that it has just loaded, unless it gets a `notStored` event or the entry is changed.
 * - If a caller modifies its returned value, no other caller sees the modification.
 */

import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'
import { ChangeWitness } from '../harness/change-witness.ts'

const KEYS = ['a', 'b', 'c', 'd']
const HOSTS = ['plain', 'near', 'third']
const RUN_MS = 6000
const PADDINGS = ['', 'x'.repeat(40_000)]

interface Value {
  id: number
  readonly padding: string
}

class Run {
  readonly complaints: string[] = []
  /** The number of reads for which the test has checked that a client gets the value that it has just loaded. */
  ownReads = 0
  readonly #cluster: TestCluster
  readonly #random: SeededRandom
  readonly #witness: ChangeWitness
  /** Counts for each key how many changes have begun (`begun`), and how many are not yet acknowledged (`open`). */
  readonly #changes = new Map(KEYS.map((key) => [key, { begun: 0, open: 0 }]))

  constructor(cluster: TestCluster, seed: number) {
    this.#cluster = cluster
    this.#random = new SeededRandom(seed)
    this.#witness = new ChangeWitness(() => cluster.time.monotonicMs())
  }

  async client(cache: Cache<Value>, hasNearCache: boolean, untilMs: number): Promise<void> {
    const unstored = new Set<string>()
    cache.on('notStored', ({ key }) => unstored.add(key))
    while (this.#witness.nowMs < untilMs) {
      await this.#pause(30)
      const key = this.#pick(KEYS)
      try {
        if (uniform(this.#random) < 0.6) await this.#loadAndRead(cache, key, hasNearCache, unstored)
        else await this.#change(cache, key)
      } catch (error) {
        if (!(error instanceof CacheError && (error.retryable || error.outcome === 'unknown'))) throw error
      }
    }
    await cache.close()
  }

  async faults(untilMs: number): Promise<void> {
    const { network, nodes } = this.#cluster
    while (this.#witness.nowMs < untilMs) {
      await this.#pause(300)
      const [node, host, dice] = [this.#pick(nodes), this.#pick(HOSTS), uniform(this.#random)]
      if (dice < 0.4) network.reset(host, node.nodeId, this.#pick(['operations', 'bulk'] as const))
      else if (dice < 0.9) {
        const release = network.hold(({ from, lane }) => from === host && lane === 'bulk')
        await this.#pause(400)
        release()
      } else if (this.#cluster.isServing()) {
        this.#cluster.killNode(node)
        await this.#pause(1000)
        this.#cluster.startNode(node)
      }
    }
  }

  async #loadAndRead(
    cache: Cache<Value>,
    key: string,
    isNear: boolean,
    unstored: Set<string>,
  ): Promise<void> {
    const changes = this.#changesOf(key)
    const quietAt = changes.open === 0 ? changes.begun : -1
    let ownId: number | undefined
    const load = async (): Promise<Value> => {
      ownId = this.#witness.loaded(key)
      await this.#pause(10)
      return { id: ownId, padding: this.#pick(PADDINGS) }
    }
    // A client with a near cache may read old values, because the near cache can lag behind the changes of other
    // clients.
    const oldestMs = (): number => (isNear ? Number.NEGATIVE_INFINITY : this.#witness.oldestMs(key, false))
    unstored.delete(key)
    const value = await this.#checked(key, oldestMs(), cache.getOrSet(key, load, this.#optionsOf(key)))
    value.id = -1
    if (uniform(this.#random) < 0.3) return
    const read = this.#pick([
      () => cache.get(key),
      async () => (await cache.getEntry(key))?.value,
      async () => (await cache.mget(KEYS))[KEYS.indexOf(key)],
    ])
    const found = await this.#checked(key, oldestMs(), read())
    // Wait for `notStored` events, which reach listeners at the end of the event-loop turn.
    await sleep(this.#cluster.time, 1)
    if (ownId === undefined || unstored.has(key) || changes.begun !== quietAt) return
    this.ownReads++
    if (found?.id !== ownId)
      this.complaints.push(`${key} is ${found?.id} for the client that loaded ${ownId}`)
  }

  async #change(cache: Cache<Value>, key: string): Promise<void> {
    const isAll = uniform(this.#random) < 0.1
    const keys = isAll ? KEYS : [key]
    const beganMs = this.#witness.nowMs
    const id = this.#witness.given(key)
    const change = this.#pick<() => Promise<unknown>>([
      () => cache.delete(key),
      () => cache.invalidateTags(key),
      () => cache.set(key, { id, padding: '' }, { tags: key }),
    ])
    const changes = keys.map((one) => this.#changesOf(one))
    for (const one of changes) {
      one.begun++
      one.open++
    }
    await (isAll ? cache.clear() : change())
    for (const one of changes) one.open--
    this.#witness.changed(keys, beganMs)
    this.#witness.settled(id)
  }

  async #checked<T extends Value | undefined>(key: string, oldestMs: number, read: Promise<T>): Promise<T> {
    const value = await read
    const complaint = this.#witness.complaint(key, value?.id, oldestMs)
    if (complaint !== undefined) this.complaints.push(complaint)
    return value
  }

  #optionsOf(key: string) {
    return { returnEarly: true, ttl: '1h', tags: key, cacheTimeout: this.#pick([300, 5000]) } as const
  }

  #changesOf(key: string) {
    return this.#changes.get(key) ?? expect.fail(key)
  }

  #pick<T>(from: readonly T[]): T {
    return from[integerBetween(this.#random, 0, from.length - 1)] as T
  }

  #pause(maxMs: number): Promise<void> {
    return sleep(this.#cluster.time, uniform(this.#random) * maxMs)
  }
}

it.each(Array.from({ length: sized(1, 12) }, (_, i) => i + 1))(
  'clients read the values that they loaded, and never an outdated value (seed %i)',
  async (seed) => {
    const cluster = await createTestCluster({ seed })
    try {
      const caches: Cache<Value>[] = []
      for (const host of HOSTS)
        caches.push(
          await cluster.connect<Value>(
            { compression: false, timeout: '5s', nearCache: host === 'near' },
            host,
          ),
        )
      const run = new Run(cluster, seed)
      const untilMs = cluster.time.monotonicMs() + RUN_MS
      const clients = caches.map((cache, i) => run.client(cache, HOSTS[i] === 'near', untilMs))
      await cluster.run(Promise.all([...clients, run.faults(untilMs)]))
      expect(run.complaints).toEqual([])
      expect(run.ownReads).toBeGreaterThan(0)
    } finally {
      cluster.close()
    }
  },
)
