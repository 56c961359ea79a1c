import { EventEmitter } from 'node:events'
import { Warmer } from 'ringcache/warming'
import { describe, expect, it, vi } from 'vitest'
import { virtual } from './clusters.ts'

const BOOKS = [
  { id: 1, title: 'Emma' },
  { id: 2, title: 'Persuasion' },
]
const key = ({ id }: { id: number }): string => `book:${id}`

describe('a warmer', () => {
  it(
    'stores the rows of a query',
    virtual({ nodes: 1 }, async ({ cluster, cache, other }) => {
      const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
      const result = await warmer.warm(async () => BOOKS, { key, ttl: '2h', ttlJitter: 0 })
      expect(result).toMatchObject({ stored: 2, complete: true })
      expect(await other.mget(['book:1', 'book:2'])).toEqual(BOOKS)
      expect(await other.ttl('book:1')).toBeCloseTo(7_200_000, -4)
    }),
  )

  it(
    'runs at the scheduled time, in only one of several processes',
    virtual({ nodes: 1 }, async ({ cluster, cache, other, sleep }) => {
      const source = vi.fn(() => BOOKS)
      for (const [name, client] of Object.entries({ app: cache, other })) {
        const host = cluster.clientHost(name)
        host.jumpWallClock(Date.parse('2026-03-02T11:59:55Z') - host.wallMs())
        new Warmer(client, { host }).schedule('lunch', { cron: '0 12 * * *', source, key, ttl: '1h' })
      }
      await sleep(4000)
      expect(source).not.toHaveBeenCalled()
      await sleep(15_000)
      expect(source).toHaveBeenCalledTimes(1)
      expect(await cache.mget(['book:1', 'book:2'])).toEqual(BOOKS)
    }),
  )

  it(
    'loads entries when an event is emitted or a message is published',
    virtual({ nodes: 1 }, async ({ cluster, cache, other, sleep }) => {
      const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
      const shop = new EventEmitter()
      const options = {
        source: (id: number) => [`receipt:${id}`],
        load: (keys: readonly string[]) => keys.map((name) => `text of ${name}`),
        ttl: '5m',
      }
      warmer.onEvent(shop, 'paid', options)
      await warmer.onMessage('paid', options)
      shop.emit('paid', 1)
      await other.publish('paid', 2)
      await sleep(1000)
      expect(await other.mget(['receipt:1', 'receipt:2'])).toEqual(['text of receipt:1', 'text of receipt:2'])
    }),
  )

  it(
    'learns which keys are read at a certain hour, and loads them before that hour',
    virtual({ nodes: 1 }, async ({ cluster, cache, sleep }) => {
      const host = cluster.clientHost('warmer')
      const startAt = (time: string) => {
        host.jumpWallClock(Date.parse(time) - host.wallMs())
        const warmer = new Warmer(cache, { host })
        const predictor = warmer.predictive({
          load: (keys) => keys.map(() => 'warm'),
          analysisWindow: '7d',
          predictionHorizon: '1h',
          threshold: 0.7,
        })
        return { warmer, predictor }
      }
      for (const day of [2, 3, 4]) {
        const { warmer, predictor } = startAt(`2026-03-0${day}T08:30:00Z`)
        await predictor.cache.mget(['timetable', `article:${day}`])
        await warmer.close()
      }
      startAt('2026-03-05T07:54:55Z')
      expect(await cache.has('timetable')).toBe(false)
      await sleep(20_000)
      expect(await cache.mget(['timetable', 'article:2', 'article:4'])).toEqual([
        'warm',
        undefined,
        undefined,
      ])
    }),
  )
})
