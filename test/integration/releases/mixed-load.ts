/** Repeats the typical calls of an application in real time, and checks each result. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import { until } from '../../support/runner/patience.ts'

/** The pause between two iterations of each loop of calls. The pause leaves CPU time for nodes that are starting. */
const PAUSE_MS = 25
/** The number of keys for each kind of call. With this many keys, every node is the primary of at least one key. */
const KEYS = 16

/** Makes a few calls on one key. The round number is different each time, and is used as the value. */
type Round = (key: string, round: number) => Promise<void>

export class MixedLoad {
  /** Calls that failed or had a wrong result. */
  readonly failures: string[] = []
  readonly #ended = new Map<string, number>()
  readonly #loops: Promise<void>[]
  #stop = false

  /** @param near a second client, with the near cache (a local in-process cache) enabled */
  constructor(cache: Cache, near: Cache) {
    this.#loops = Object.entries(roundsOf(cache, near)).map(([kind, run]) => this.#repeat(kind, run))
  }

  /** Waits until each kind of call has used all its keys once more. */
  async progress(): Promise<void> {
    const before = new Map(this.#ended)
    await until(
      () => [...before].every(([kind, ended]) => (this.#ended.get(kind) ?? 0) > ended + KEYS),
      PAUSE_MS,
    )
  }

  async stop(): Promise<void> {
    this.#stop = true
    await Promise.all(this.#loops)
  }

  async #repeat(kind: string, run: Round): Promise<void> {
    for (let round = 0; !this.#stop; round++) {
      this.#ended.set(kind, round)
      await run(`load:${kind}:${round % KEYS}`, round).catch((error) =>
        this.failures.push(`${kind}, round ${round}: ${error}`),
      )
      await sleep(PAUSE_MS)
    }
  }
}

function roundsOf(cache: Cache, near: Cache): Record<string, Round> {
  const tokens = new Map<string, bigint>()
  return {
    async entries(key, round) {
      assert.equal(await cache.get(key), round < KEYS ? undefined : round - KEYS)
      await cache.set(key, round)
    },

    async loads(key, round) {
      const options = { tags: [key], ttl: '1h', cacheTimeout: 20_000 } as const
      await cache.invalidateTags(key)
      assert.equal(await cache.getOrSet(key, () => round, options), round)
      // Repeat until the value is really stored. A value that is loaded while the key's primary changes may not be
      // stored, and `getOrSet` does not report that.
      await until(async () => (await cache.getOrSet(key, () => round, options)) === (await cache.get(key)))
    },

    async counters(key, round) {
      assert.equal(await cache.increment(key), Math.floor(round / KEYS) + 1)
    },

    async locks(key) {
      let holders = 0
      const hold = async ({ fencingToken }: { fencingToken: bigint }): Promise<void> => {
        assert.equal(++holders, 1)
        assert.ok(fencingToken > (tokens.get(key) ?? -1n))
        tokens.set(key, fencingToken)
        await sleep(PAUSE_MS)
        holders--
      }
      await Promise.all(
        [cache, near].map((one) => one.withLock(key, hold, { ttl: '30s', waitTimeout: '1m' })),
      )
    },

    async nearCache(key, round) {
      await cache.set(key, round)
      await until(async () => (await near.get(key)) === round && near.peek(key) === round, PAUSE_MS)
    },
  }
}
