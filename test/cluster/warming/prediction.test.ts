/** Tests predictive warming: which keys it predicts from a history of reads, and how processes share that history. */

import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createTestCluster } from '../../../src/testing/index.ts'
import { type HourHistory, historyOf, likelyKeys, withDay } from '../../../src/warming/hour-history.ts'
import { type PredictiveOptions, Warmer } from '../../../src/warming/index.ts'
import { ReadKeys, recording } from '../../../src/warming/read-keys.ts'
import { openCache } from '../repository/guide-examples.ts'

const LIMITS = { windowDays: 28, keysMax: 10 }
const MONDAY = 19_723

/**
 * Returns the history that results from `days` days of reads, starting on a Monday.
 * @param read returns the keys that were read on a day, or undefined if no process was running on that day
 */
function historyAfter(days: number, read: (day: number) => string[] | undefined): HourHistory {
  let history = historyOf(undefined)
  for (let day = 0; day < days; day++) {
    const keys = read(day)
    if (keys !== undefined) history = withDay(history, MONDAY + day, keys, LIMITS)
  }
  return history
}

const likelyOn = (day: number, read: (day: number) => string[] | undefined): string[] =>
  likelyKeys(historyAfter(day, read), MONDAY + day, LIMITS.windowDays, 0.7).sort()

describe('a history of reads', () => {
  const habits = (day: number): string[] => [
    'daily',
    `once ${day}`,
    ...(day % 7 < 5 ? ['workday'] : []),
    ...(day % 7 === 0 ? ['monday'] : []),
  ]

  it.for([
    [1, []],
    [2, ['daily', 'workday']],
    [12, ['daily']],
    [14, ['daily', 'monday', 'workday']],
    [15, ['daily', 'workday']],
    [70, ['daily', 'monday', 'workday']],
  ] as const)('predicts for day %i the keys %o', ([day, keys]) => {
    expect(likelyOn(day, habits)).toEqual(keys)
  })

  it('forgets a key that is no longer read, but ignores days on which no process was running', () => {
    expect(likelyOn(24, (day) => (day < 14 ? ['key'] : []))).toEqual([])
    expect(likelyOn(24, (day) => (day < 14 ? ['key'] : undefined))).toEqual(['key'])
    expect(likelyOn(50, (day) => (day < 14 ? ['key'] : undefined))).toEqual([])
  })

  it('stays within its key limit, and keeps regularly read keys among many keys that are read once', () => {
    const flood = (day: number) => [...habits(day), ...Array.from({ length: 50 }, (_, i) => `${day} ${i}`)]
    expect(historyAfter(21, flood).keys).toHaveLength(LIMITS.keysMax)
    expect(likelyOn(21, flood)).toEqual(['daily', 'workday'])
  })

  it('is the same if days are added in another order or more than once', async () => {
    const day = fc.tuple(fc.nat(27), fc.subarray(['a', 'b', 'c']))
    const tableOf = (days: [number, string[]][]) => {
      const history = days.reduce((sum, [at, keys]) => withDay(sum, MONDAY + at, keys, LIMITS), historyOf(0))
      return { ...history, keys: 0, days: new Map(history.keys.map((key, i) => [key, history.days[i]])) }
    }
    await fc.assert(
      fc.property(fc.array(day), (days) => {
        expect(tableOf([...days.toReversed(), ...days])).toEqual(tableOf(days))
      }),
    )
  })
})

describe("the recording of a process's reads", () => {
  it('keeps known and frequent keys among a flood of other keys, and ignores invalid keys', () => {
    const read = new ReadKeys(3)
    read.known = new Set(['known'])
    for (const key of ['', '\ud800', 'x'.repeat(257)]) read.add(key)
    for (let i = 0; i < 1000; i++) for (const key of [`${i}`, i === 500 ? 'known' : 'frequent']) read.add(key)
    expect(read.keys()).toEqual(['frequent', '0', '1', 'known'])
  })

  it('uses a wrapper that behaves like the cache and reports each key that is read', async () => {
    const keys: string[] = []
    const view = recording(await openCache(), (key) => keys.push(key))
    await view.set('a', 1)
    expect([await view.get('a'), await view.mget(['a', 'b'].values())]).toEqual([1, [1, undefined]])
    expect(await view.wrap((id: string) => `${id}!`, { key: (id) => id })('c')).toBe('c!')
    await expect(view.mget('ab')).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect([keys, view.status]).toEqual([['a', 'a', 'b', 'c'], 'connected'])
  })
})

describe('predictive warming', () => {
  it('keeps its read history across restarts, and loads each key once before the hour in which it is usually read', async () => {
    const cluster = await createTestCluster({ nodes: 1, network: { latencyMinMs: 0, latencyMaxMs: 0 } })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect()
    const host = cluster.clientHost('warmers')
    const onError = vi.fn()
    const load = vi.fn((keys: readonly string[]) => keys)
    const startAt = (time: string) => {
      host.jumpWallClock(Date.parse(time) - host.wallMs())
      return ['a', 'b'].map(() =>
        new Warmer(cache, { host, onError }).predictive({ load, timeZone: 'Europe/Berlin' }),
      )
    }
    // Record reads on the last two days before daylight saving time begins, to check that predictions follow local
    // time.
    for (const day of [29, 30]) {
      const predictors = startAt(`2024-03-${day}T09:59:59+01:00`)
      for (const [i, predictor] of predictors.entries())
        await cluster.run(predictor.cache.mget([`early ${i}`, 'present', `once ${day}`]))
      await cluster.time.advance(2000)
      predictors[0]?.record('late')
      await cluster.run(Promise.all(predictors.map((predictor) => predictor.stop())))
    }
    await cluster.run(cache.set('present', 1, { ttl: '2h' }))
    await cluster.run(cache.set('early 0', 1, { ttl: '10m' }))
    const loadedAt = async (time: string) => {
      const predictors = startAt(time)
      await cluster.time.advance(2000)
      await cluster.run(Promise.all(predictors.map((predictor) => predictor.stop())))
      return load.mock.calls.splice(0).map(([keys]) => [...keys].sort())
    }
    expect(await loadedAt('2024-03-31T08:54:59+02:00')).toEqual([['early 0', 'early 1']])
    expect(await cluster.run(cache.ttl('early 0'))).toBeGreaterThan(65 * 60_000)
    expect(await loadedAt('2024-03-31T09:54:59+02:00')).toEqual([['late']])
    expect(onError).not.toHaveBeenCalled()
  })

  it.for<[PredictiveOptions, string]>([
    [{ analysisWindow: '1h' }, "give '2d' to '28d'"],
    [{ predictionHorizon: '2d' }, "give '1h' to '24h'"],
    [{ threshold: 70 }, 'from 0 to 1'],
    [{ timeZone: 'Mars' }, 'not a time zone'],
    [{ load: () => [], ttl: '1m' }, 'before the hour'],
  ])('refuses the options %o', async ([options, text]) => {
    const warmer = new Warmer(await openCache())
    expect(() => warmer.predictive(options)).toThrow(text)
  })
})
