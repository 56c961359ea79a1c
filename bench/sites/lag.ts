/** Measures the lag from a `set` call in one site until a `get` in the other site returns the value. */

import { setTimeout as sleep } from 'node:timers/promises'
import { nowMs } from '../../test/harness/monotonic.ts'
import { OpenLoop } from '../../test/harness/open-loop.ts'
import { otherSite, SITE_NAMES, type SiteName, type TwoSites } from '../../test/harness/sites/two-sites.ts'
import { quantile } from '../../test/harness/statistics.ts'
import { formatPercentiles, LAG_MARGIN_MS, type Run, throughput, VALUE, whole } from './run.ts'

export interface Lags {
  readonly sets: number
  /** The number of sets whose value is present in the other site at the end. */
  readonly arrived: number
  /** The lag of each sampled set, or Infinity for a set that never arrived. */
  readonly lagsMs: readonly number[]
}

const SAMPLES_PER_SECOND = 200
const POLL_MS = 5
const READ_KEYS = 1_000
const WARM_UP_SECONDS = 12

export async function lag(run: Run): Promise<void> {
  const { delayMs, loadSeconds } = run.options
  await using sites = await run.startSites()
  const plain = sites.eu.cache.region('plain')
  await throughput(plain, 3_000)
  const capacity = await throughput(plain, 3_000)
  await plain.clear()
  const rate = run.options.rate ?? capacity / 4
  run.say(`one cluster takes ${whole(capacity)} sets/s; the two sites together are offered ${whole(rate)}`)

  await sites.synchronize()
  // Warm up at a quarter of the rate first, because the processes cannot sustain the full rate until V8 has optimized
  // their code.
  for (const share of [0.25, 1])
    await measureLag(sites, `warm-up:${share}`, rate * share, WARM_UP_SECONDS / 2)
  const bytesBefore = sites.linkBytes
  const { sets, arrived, lagsMs } = await measureLag(sites, 'set', rate, loadSeconds)
  const limitMs = delayMs + LAG_MARGIN_MS
  run.check(
    quantile(lagsMs, 0.99) <= limitMs,
    `lag: ${formatPercentiles(lagsMs)} (target: p99 at most ${limitMs} ms)`,
  )
  run.check(
    arrived >= 0.99 * sets,
    `${whole(arrived)} of ${whole(sets)} sets arrived as values (target: 99 %)`,
  )
  const bytes = sites.linkBytes - bytesBefore
  run.check(
    quantile(lagsMs, 0) >= delayMs && bytes >= arrived * (VALUE.length / 2),
    `all went through the proxies: ${whole(bytes / sets)} bytes per set, shortest lag ${whole(quantile(lagsMs, 0))} ms`,
  )
}

/**
 * Sets new keys at a fixed rate, alternating between the two sites, and measures when the values arrive in the other
 * site.
 */
export async function measureLag(
  sites: TwoSites,
  prefix: string,
  rate: number,
  seconds: number,
): Promise<Lags> {
  const keyOf = (index: number): string => `${prefix}:${index}`
  const writerOf = (index: number): SiteName => (index % 2 === 0 ? 'eu' : 'us')
  // Sample every n-th write. The writes alternate between the two sites, so n must be odd for both sites to be sampled.
  const sampleEvery = Math.floor(rate / SAMPLES_PER_SECOND) | 1
  /** The sampled keys that have not yet arrived in each site, with the scheduled time of their `set`. */
  const awaited = { eu: new Map<string, number>(), us: new Map<string, number>() }
  const lagsMs: number[] = []
  const startMs = nowMs()
  let sets = 0
  const loop = new OpenLoop(rate, () => {
    const index = sets++
    const writer = writerOf(index)
    if (index % sampleEvery === 0)
      awaited[otherSite(writer)].set(keyOf(index), startMs + (1000 * index) / rate)
    const set = sites[writer].cache.set(keyOf(index), VALUE)
    return {
      group: 0,
      run: () =>
        set.then(
          () => 'ok' as const,
          () => 'failed' as const,
        ),
    }
  })

  let isOver = false
  const poll = async (site: SiteName): Promise<void> => {
    for (let isLast = false; !isLast; await sleep(POLL_MS)) {
      isLast = isOver
      const asked = [...awaited[site]]
      const values = await sites[site].cache.mget(asked.map(([key]) => key))
      for (const [at, [key, dueMs]] of asked.entries()) {
        if (values[at] === undefined && !isLast) continue
        lagsMs.push(values[at] === undefined ? Infinity : nowMs() - dueMs)
        awaited[site].delete(key)
      }
    }
  }
  const finish = async (): Promise<void> => {
    await sleep(1000 * seconds)
    await loop.stop()
    await sites.caughtUp()
    isOver = true
  }
  await Promise.all([finish(), ...SITE_NAMES.map(poll)])

  let arrived = 0
  for (let first = 0; first < sets; first += READ_KEYS) {
    const indexes = Array.from({ length: Math.min(READ_KEYS, sets - first) }, (_, at) => first + at)
    for (const site of SITE_NAMES) {
      const keys = indexes.filter((index) => writerOf(index) !== site).map(keyOf)
      arrived += (await sites[site].cache.mget(keys)).filter((value) => value === VALUE).length
    }
  }
  return { sets, arrived, lagsMs }
}
