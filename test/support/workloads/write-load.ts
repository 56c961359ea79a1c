/** Generates writes in real time, and checks that the cluster keeps every acknowledged write. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { until } from '../runner/patience.ts'

const WRITERS = 32
/** The pause between two writes of one writer. It leaves CPU time for nodes that are starting. */
const PAUSE_MS = 10

/** Runs concurrent writers until `stop` is called, and records their acknowledged writes. */
export class WriteLoad {
  /** The newest acknowledged version of each key, and the value it stored. */
  readonly acknowledged: Map<string, { version: Version; value: string }> = new Map()
  readonly failures: Map<string, number> = new Map()
  #stop = false
  #ended = 0
  readonly #writers: Promise<void>[]

  constructor(cache: Cache) {
    this.#writers = Array.from({ length: WRITERS }, (_, id) => this.#write(cache, id))
  }

  /** Waits until the writers have completed ten more writes each, on average. */
  async progress(): Promise<void> {
    const target = this.#ended + 10 * WRITERS
    await until(() => this.#ended >= target, PAUSE_MS)
  }

  async stop(): Promise<void> {
    this.#stop = true
    await Promise.all(this.#writers)
  }

  /** Returns the keys for which a read finds neither the newest acknowledged write nor a later write. */
  async lost(cache: Cache): Promise<string[]> {
    const lost: string[] = []
    for (const [key, { version, value }] of this.acknowledged) {
      const entry = await cache.getEntry(key)
      const age = entry === undefined ? -1 : compareVersions(entry.version, version)
      if (age < 0 || (age === 0 && entry?.value !== value)) lost.push(key)
    }
    return lost
  }

  async #write(cache: Cache, id: number): Promise<void> {
    for (let i = 0; !this.#stop; i++) {
      await sleep(PAUSE_MS)
      // Each key has only one writer, so a read must find the last acknowledged value, or the value of a later write
      // whose outcome is unknown.
      const key = `writer-${id}:${i % 50}`
      const value = `${id}/${i}`
      try {
        this.acknowledged.set(key, { version: await cache.set(key, value), value })
      } catch (error) {
        const code = error instanceof CacheError ? error.code : String(error)
        this.failures.set(code, (this.failures.get(code) ?? 0) + 1)
      }
      this.#ended++
    }
  }
}
