/**
 * Runs workers on a few hot keys. Each worker makes one call at a time, and records the request and the response in a
 * history for the linearizability checker. Every written value is unique within a run.
 *
 * A call with an unknown outcome may still take effect later. The worker therefore records its further calls as a new
 * logical process in the history.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import type { Version } from '../../../src/kernel/ids.ts'
import { type Random, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { HistoryInput, HistoryOp, HistoryOutput, HistoryRecorder } from '../../../src/testing/history.ts'
import { nowNs } from '../../harness/monotonic.ts'
import { recordRepeats } from '../../support/workloads/repeated-deletes.ts'
import { type HotKey, HotKeys } from './hot-keys.ts'
import type { WorkloadSettings } from './messages.ts'

/**
 * The number of logical process ids reserved for each client. The linearizability history uses these ids to tell
 * workers apart.
 */
const PROCESSES_PER_CLIENT = 1_000_000

type Step = readonly [op: HistoryOp, input: HistoryInput, run: () => Promise<HistoryOutput>]

export class CheckedWorkload {
  readonly #cache: Cache
  readonly #coherent: Cache
  readonly #recorder: HistoryRecorder
  readonly #settings: WorkloadSettings
  readonly #random: Random
  readonly #hot: HotKeys
  readonly #client: number
  #nextProcess: number
  #values = 0
  #stopping = false
  #workers: readonly Promise<void>[] = []
  readonly codes: Map<string, number> = new Map()
  /** Descriptions of unexpected errors, each of which fails the run. */
  readonly problems: string[] = []
  operations = 0
  unknown = 0
  failed = 0

  constructor(
    cache: Cache,
    recorder: HistoryRecorder,
    settings: WorkloadSettings,
    parts: {
      readonly client: number
      readonly seed: number
      /** A client for the coherent region, in which writes wait until near caches are invalidated. */
      readonly coherent: Cache
    },
  ) {
    this.#cache = cache
    this.#recorder = recorder
    this.#settings = settings
    this.#client = parts.client
    this.#random = new SeededRandom(parts.seed + parts.client)
    this.#coherent = parts.coherent
    this.#hot = new HotKeys(settings.hotKeys, settings.periodMs, settings.startNs)
    this.#nextProcess = parts.client * PROCESSES_PER_CLIENT
    const violation = (what: string): void => void this.problems.push(what)
    for (const one of [cache, parts.coherent])
      recordRepeats({ cache: one, recorder, process: this.#nextProcess++, violation })
  }

  start(): void {
    this.#workers = Array.from({ length: this.#settings.workers }, () => this.#work())
  }

  /** Stops the workers, and resolves once their current operations have finished. */
  async stop(): Promise<void> {
    this.#stopping = true
    await Promise.all(this.#workers)
  }

  async #work(): Promise<void> {
    let process = this.#nextProcess++
    while (!this.#stopping) {
      await sleep(2 * this.#settings.thinkMs * uniform(this.#random))
      const hot = this.#hot.choose(this.#random, nowNs())
      if (hot === undefined) continue
      const [op, input, run] = this.#step(hot)
      const operation = this.#recorder.begin(process, hot.key, op, input)
      this.operations++
      try {
        operation.ok(await run())
      } catch (error) {
        const { code, outcome } = error as Partial<CacheError>
        this.codes.set(String(code), (this.codes.get(String(code)) ?? 0) + 1)
        if (outcome === 'none') {
          operation.fail()
          this.failed++
        } else {
          // An unexpected error is reported as a problem, and the outcome of its operation also counts as unknown.
          if (code !== 'OUTCOME_UNKNOWN') this.problems.push(`${op} of ${hot.key}: ${String(error)}`)
          operation.unknown()
          this.unknown++
          hot.unknowns++
          process = this.#nextProcess++
        }
      }
    }
  }

  #step(hot: HotKey): Step {
    const dice = uniform(this.#random)
    if (dice < 0.4) return this.#get(hot)
    if (dice < 0.45) return this.#delete(hot)
    if (hot.kind === 'counter') return this.#increment(hot)
    if (dice < 0.65) return this.#compareAndSet(hot)
    if (dice < 0.72) return this.#setIf(hot, dice < 0.69 ? 'absent' : 'present')
    return this.#set(hot)
  }

  #get(hot: HotKey): Step {
    return [
      'get',
      {},
      async () => {
        if (hot.isCoherent && uniform(this.#random) < 0.9)
          return { value: ((await this.#cacheFor(hot).get(hot.key)) ?? null) as string | number | null }
        const entry = await this.#cacheFor(hot).getEntry(hot.key, { read: 'linearizable' })
        hot.version = entry?.version
        if (entry === undefined) return { value: null }
        return { value: entry.value as string | number, version: versionText(entry.version) }
      },
    ]
  }

  #set(hot: HotKey): Step {
    const value = this.#nextValue()
    return [
      'set',
      { value },
      async () => {
        hot.version = await this.#cacheFor(hot).set(hot.key, value)
        return { version: versionText(hot.version) }
      },
    ]
  }

  #setIf(hot: HotKey, when: 'absent' | 'present'): Step {
    const value = this.#nextValue()
    return ['set', { value, when }, () => this.#conditional(hot, value, when)]
  }

  #compareAndSet(hot: HotKey): Step {
    const { version } = hot
    if (version === undefined) return this.#get(hot)
    const value = this.#nextValue()
    return ['cas', { value, version: versionText(version) }, () => this.#conditional(hot, value, { version })]
  }

  async #conditional(
    hot: HotKey,
    value: string,
    when: 'absent' | 'present' | { readonly version: Version },
  ): Promise<HistoryOutput> {
    const result = await this.#cacheFor(hot).set(hot.key, value, { when })
    if (result.ok) {
      hot.version = result.version
      return { applied: true, version: versionText(result.version) }
    }
    const { current } = result
    hot.version = current?.version
    if (current === undefined) return { applied: false, found: null }
    return {
      applied: false,
      found: current.value as string | number,
      foundVersion: versionText(current.version),
    }
  }

  #delete(hot: HotKey): Step {
    return [
      'delete',
      {},
      async () => {
        const existed = await this.#cacheFor(hot).delete(hot.key)
        hot.version = undefined
        return { existed }
      },
    ]
  }

  #increment(hot: HotKey): Step {
    const by = 1 + Math.floor(4 * uniform(this.#random))
    return ['increment', { by }, async () => ({ value: await this.#cacheFor(hot).increment(hot.key, by) })]
  }

  #cacheFor(hot: HotKey): Cache {
    return hot.isCoherent ? this.#coherent : this.#cache
  }

  #nextValue(): string {
    return `${this.#client}.${this.#values++}`
  }
}

function versionText({ partitionEpoch, sequence }: Version): string {
  return `${partitionEpoch}.${sequence}`
}
