/**
 * Simulates four weeks of synthetic traffic on one node with virtual time. The warmer's clock runs 3,600 times as fast
 * as the node's clock, so an hour takes a second, and times to live are scaled to match. The results depend only on the
 * seed.
 *
 * Each of 2,000 users has one key, which a visit reads three times. In traffic with a pattern, each user has a fixed
 * hour and fixed days (every day, workdays, or one weekday), and visits on nine of ten such days. In traffic without a
 * pattern, the same visits happen at random hours. There are also 100 reads per hour of 10,000 other keys, with a Zipf
 * distribution.
 */

import type { Cache } from '../../src/index.ts'
import { integerBetween, SeededRandom, uniform } from '../../src/kernel/random.ts'
import { createTestCluster } from '../../src/testing/index.ts'
import { Warmer } from '../../src/warming/index.ts'

type Strategy = 'no warming' | 'popularity' | 'predictive'

interface Counts {
  reads: number
  hits: number
  /** The number of entries that warming has loaded. */
  loads: number
  /** The number of warmed entries that were later read. */
  used: number
}

const HOURS = 4 * 7 * 24
const STEPS_PER_HOUR = 10
const HOUR_MS = 1000
const USERS = 2000
const OTHER_KEYS = 10_000
const OTHER_READS_PER_STEP = 10
/** The time to live of all entries is 75 minutes, which is the default of predictive warming. */
const TTL_MS = 1.25 * HOUR_MS
const MINUTE_MS = HOUR_MS / 60

/** Simulates each warming strategy on both kinds of traffic, and returns the rows of the results table. */
export async function measurePrediction(): Promise<string[][]> {
  const lines = [['traffic', 'warming', 'hits', 'hits in week 4', 'loads ahead', 'wasted', 'all loads']]
  for (const hasPattern of [true, false]) {
    const steps = trafficOf(hasPattern)
    const predictive = await simulate(steps, 'predictive', 0)
    const budget = Math.round(predictive.all.loads / HOURS)
    const results = {
      'no warming': await simulate(steps, 'no warming', 0),
      popularity: await simulate(steps, 'popularity', budget),
      predictive,
    }
    for (const [name, { all, lastWeek, misses }] of Object.entries(results)) {
      const hits = [all, lastWeek].map(({ hits, reads }) => `${((100 * hits) / reads).toFixed(1)} %`)
      const loads = [all.loads, all.loads - all.used, all.loads + misses].map(String)
      lines.push([hasPattern ? 'daily pattern' : 'no pattern', name, ...hits, ...loads])
    }
  }
  return lines
}

/** Returns the keys that are read in each time step of the simulation. */
function trafficOf(hasPattern: boolean): string[][] {
  const random = new SeededRandom(1)
  const steps = Array.from({ length: HOURS * STEPS_PER_HOUR }, () =>
    Array.from({ length: OTHER_READS_PER_STEP }, () => `page:${Math.floor(OTHER_KEYS ** uniform(random))}`),
  )
  for (let user = 0; user < USERS; user++) {
    const [ownHour, ownWeekday] = [integerBetween(random, 6, 22), integerBetween(random, 0, 6)]
    for (let day = 0; day < HOURS / 24; day++) {
      const isOwnDay = [true, day % 7 < 5, day % 7 === ownWeekday][user % 3]
      const anyHour = integerBetween(random, 0, HOURS - 1)
      const inHour = integerBetween(random, 0, STEPS_PER_HOUR - 3)
      if (uniform(random) >= 0.9 || !isOwnDay) continue
      const first = (hasPattern ? day * 24 + ownHour : anyHour) * STEPS_PER_HOUR + inHour
      for (const step of steps.slice(first, first + 3)) step.push(`user:${user}`)
    }
  }
  return steps
}

/**
 * Replays the traffic with one warming strategy, and counts the hits and loads.
 * @param budget how many keys the `popularity` strategy loads before each hour. The strategy picks the most read keys
 * that would otherwise be missing.
 */
async function simulate(steps: readonly string[][], strategy: Strategy, budget: number) {
  const cluster = await createTestCluster({ nodes: 1, network: { latencyMinMs: 0, latencyMaxMs: 0 } })
  const cache = await cluster.connect()
  const host = cluster.clientHost('warmer')
  host.jumpWallClock(Date.UTC(2024, 0, 1) - host.wallMs())
  host.setClockRate(3_600_000 / HOUR_MS)
  const weeks = Array.from({ length: 4 }, (): Counts => ({ reads: 0, hits: 0, loads: 0, used: 0 }))
  let week = weeks[0] as Counts
  let misses = 0
  const unread = new Set<string>()
  const load = (keys: readonly string[]): readonly string[] => {
    week.loads += keys.length
    for (const key of keys) unread.add(key)
    return keys
  }
  const errors: unknown[] = []
  const warmer = new Warmer(scaled(cache), { host, onError: (error) => errors.push(error) })
  const reader = strategy === 'predictive' ? warmer.predictive({ load }).cache : cache
  const popularity = new Map<string, number>()
  if (strategy === 'popularity') {
    const source = () => mostRead(cache, popularity, budget)
    warmer.schedule('popular', { cron: '55 * * * *', source, load, refresh: true, ttl: '75m' })
  }
  await cluster.time.advance(MINUTE_MS / 2)
  for (const [i, keys] of steps.entries()) {
    week = weeks[Math.floor((4 * i) / steps.length)] as Counts
    const values = await cluster.run(reader.mget(keys))
    const missing = new Map<string, string>()
    for (const [at, key] of keys.entries()) {
      popularity.set(key, (popularity.get(key) ?? 0) + 1)
      const wasUnread = unread.delete(key)
      week.reads++
      if (values[at] === undefined) missing.set(key, key)
      else week.hits++
      if (wasUnread && values[at] !== undefined) week.used++
    }
    misses += missing.size
    await cluster.run(cache.mset(missing, { ttl: TTL_MS }))
    await cluster.time.advance(HOUR_MS / STEPS_PER_HOUR)
  }
  await cluster.run(warmer.close())
  await cluster.run(cache.close())
  cluster.close()
  if (errors.length > 0) throw errors[0]
  const sum = (name: keyof Counts): number => weeks.reduce((total, counts) => total + counts[name], 0)
  const all = { reads: sum('reads'), hits: sum('hits'), loads: sum('loads'), used: sum('used') }
  return { all, lastWeek: week, misses }
}

async function mostRead(cache: Cache, reads: ReadonlyMap<string, number>, count: number): Promise<string[]> {
  const ranked = [...reads].sort((a, b) => b[1] - a[1]).map(([key]) => key)
  const due: string[] = []
  while (due.length < count && ranked.length > 0) {
    const keys = ranked.splice(0, count - due.length)
    const leftMs = await Promise.all(keys.map((key) => cache.ttl(key)))
    // As in predictive warming, a key is loaded if its entry would expire before the middle of the coming hour.
    due.push(...keys.filter((_, i) => (leftMs[i] ?? 0) < 35 * MINUTE_MS))
  }
  return due
}

/** Wraps the cache for the warmer, converting times to live between the node's clock and the warmer's faster clock. */
function scaled(cache: Cache): Cache {
  const own: Partial<Cache> = {
    ttl: async (key) => ((await cache.ttl(key)) ?? 0) * (3_600_000 / HOUR_MS),
    getOrSetMany: (keys, load, options) => cache.getOrSetMany(keys, load, { ...options, ttl: TTL_MS }),
  }
  return new Proxy(cache, {
    get(_, name) {
      const member: unknown = Reflect.get(own, name) ?? Reflect.get(cache, name)
      return typeof member === 'function' ? member.bind(cache) : member
    },
  })
}
