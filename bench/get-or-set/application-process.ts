/**
 * An application process of the benchmark. The process calls `getOrSet` on the cache under test, and counts how often
 * the loader runs.
 */

import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { nowMs } from '../../test/harness/monotonic.ts'
import type { CallOutcome } from '../../test/harness/open-loop.ts'
import { OpenLoop } from '../../test/harness/open-loop.ts'
import { serveMethods } from '../../test/harness/remote-process.ts'
import { LatencyHistogram } from '../peers/latency-histogram.ts'
import { type DataSet, makeDataSet, sameRecord } from '../peers/records.ts'
import type { ApplicationMethods, ApplicationSettings, HitSamples, MissSamples } from './messages.ts'
import { type GetOrSet, SUBJECTS } from './subjects.ts'

const WARMUP_SHARE = 0.3
/** The number of keys that are loaded concurrently to fill the cache before hits are measured. */
const FILL_AT_ONCE = 256
/**
 * Each worker yields to the event loop after this many calls, because calls that are answered from memory may never
 * yield.
 */
const TURN_CALLS = 100

class Application {
  readonly #getOrSet: GetOrSet
  readonly #data: DataSet
  readonly #loadMs: number
  #loads = 0
  #loop: OpenLoop | undefined

  private constructor(getOrSet: GetOrSet, { keys, loadMs }: ApplicationSettings) {
    this.#getOrSet = getOrSet
    this.#data = makeDataSet(keys)
    this.#loadMs = loadMs
  }

  static async open(settings: ApplicationSettings): Promise<Application> {
    return new Application(await SUBJECTS[settings.subject].connect(settings.addresses), settings)
  }

  async misses({ startMs, everyMs, misses, callers }: MissParams): Promise<MissSamples> {
    const before = this.#loads
    let wrong = 0
    const calls: Promise<void>[] = []
    for (let miss = 0; miss < misses; miss++) {
      await sleep(Math.max(0, startMs + miss * everyMs - nowMs()))
      for (let caller = 0; caller < callers; caller++) {
        const call = this.#request(`miss:${miss}`, miss, () => {}).then((outcome) => {
          if (outcome !== 'ok') wrong++
        })
        calls.push(call)
      }
    }
    await Promise.all(calls)
    return { loads: this.#loads - before, wrong }
  }

  async hits(seconds: number, concurrency: number): Promise<HitSamples> {
    const { length } = this.#data.keys
    let filled = 0
    const fill = async (): Promise<void> => {
      while (filled < length) await this.#known(filled++, () => {})
    }
    await Promise.all(Array.from({ length: FILL_AT_ONCE }, fill))

    const latencies = new LatencyHistogram()
    let [wrong, isOver] = [0, false]
    const work = async (_: unknown, worker: number): Promise<void> => {
      for (let at = worker, calls = 1; !isOver; at += 7919, calls++) {
        if (calls % TURN_CALLS === 0) await nextTurn()
        const startMs = performance.now()
        if ((await this.#known(at % length, () => {})) !== 'ok') wrong++
        latencies.record(performance.now() - startMs)
      }
    }
    const workers = Array.from({ length: concurrency }, work)
    await sleep(WARMUP_SHARE * seconds * 1000)
    latencies.reset()
    const loads = this.#loads
    const startMs = performance.now()
    await sleep(seconds * 1000)
    const calls = latencies.total
    const tookMs = performance.now() - startMs
    const samples = latencies.toSparse()
    isOver = true
    await Promise.all(workers)
    return { calls, seconds: tookMs / 1000, latencies: samples, wrong: wrong + this.#loads - loads }
  }

  serve(perSecond: number, newShare: number): void {
    const everyNth = Math.round(1 / newShare)
    const { length } = this.#data.keys
    let number = 0
    this.#loop = new OpenLoop(perSecond, () => {
      const at = number++
      const isNew = at % everyNth === 0
      return {
        group: isNew ? 1 : 0,
        run: (note) =>
          isNew
            ? this.#request(`new:${process.pid}:${at}`, at % length, note)
            : this.#known((at * 7919) % length, note),
      }
    })
  }

  stop(): ReturnType<OpenLoop['stop']> {
    if (this.#loop === undefined) throw new Error('no requests are being sent')
    return this.#loop.stop()
  }

  #known(at: number, note: (error: string) => void): Promise<CallOutcome> {
    return this.#request(this.#data.keys[at] as string, at, note)
  }

  async #request(key: string, at: number, note: (error: string) => void): Promise<CallOutcome> {
    const record = this.#data.records[at] as DataSet['records'][number]
    const load = async (): Promise<typeof record> => {
      this.#loads++
      await sleep(this.#loadMs)
      return record
    }
    try {
      if (sameRecord(await this.#getOrSet(key, load), record)) return 'ok'
      note('another value')
    } catch (error) {
      note(String(error))
    }
    return 'failed'
  }
}

type MissParams = ApplicationMethods['misses']['params']

let application: Application | undefined

function opened(): Application {
  if (application === undefined) throw new Error('asked out of order')
  return application
}

serveMethods<ApplicationMethods>({
  async connect(settings) {
    application = await Application.open(settings)
    return null
  },
  misses: (params) => opened().misses(params),
  hits: ({ seconds, concurrency }) => opened().hits(seconds, concurrency),
  async serve({ perSecond, newShare }) {
    opened().serve(perSecond, newShare)
    return null
  },
  stop: () => opened().stop(),
})
