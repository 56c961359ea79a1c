/**
 * Tests short runs of `bench network` and `bench like-for-like`. The only assertions on time are lower bounds, so a
 * slow machine cannot make them fail.
 */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import { type Cell as FullCell, run as runFullCache } from '../../full-cache.ts'
import { type Cell, run as runLikeForLike } from '../../like-for-like.ts'
import { type NetworkReport, run as runNetwork } from '../../network.ts'

const ROUND_TRIP_MS = 20

const folder = mkdtempSync(join(tmpdir(), 'ringcache-bench-test-'))
const file = join(folder, 'figures.json')
const short = ['--seconds', '0.05', '--warmup', '0', '--json', file]
const hasRedis = spawnSync('redis-server', ['--version']).error === undefined
vi.spyOn(console, 'log').mockReturnValue()
const errors = vi.spyOn(console, 'error').mockReturnValue()

afterAll(() => rmSync(folder, { recursive: true }))

it.skipIf(!hasRedis)(
  'bench network delays both client and replication traffic, for ringcache and for Redis',
  async () => {
    const roundTrips: Record<string, number> = { mget: 1, 'get-300k-busy': 1, 'set-1k-arriving': 2, mset: 2 }
    const rows = Object.keys(roundTrips)
    expect(await runNetwork([...short, '--round-trip', `${ROUND_TRIP_MS}`, '--row', rows.join()])).toBe(0)
    const { cells, roundTripsMs, geometricMeans } = JSON.parse(readFileSync(file, 'utf8')) as NetworkReport
    expect(cells.map(({ row, subject }) => `${row} ${subject}`)).toEqual(
      rows.flatMap((row) => [`${row} ringcache`, `${row} Redis`]),
    )
    expect(Math.min(...roundTripsMs)).toBeGreaterThan(0.95 * ROUND_TRIP_MS)
    for (const { row, subject, medianMs } of cells)
      expect(medianMs / ROUND_TRIP_MS, `${row} ${subject}`).toBeGreaterThan(
        0.95 * (roundTrips[row] as number),
      )
    const product = cells.reduce((all, { ratio }) => all * ratio, 1)
    expect(geometricMeans).toEqual({ ringcache: expect.closeTo(product ** (1 / rows.length)) })
  },
)

it.skipIf(!hasRedis).for([[], ['--tls']])(
  'bench like-for-like %j measures every workload on every system under test',
  async (more) => {
    expect(await runLikeForLike([...short, '--clients', '3', ...more])).toBe(0)
    const cells = JSON.parse(readFileSync(file, 'utf8')) as Cell[]
    expect(cells.map(({ row, subject }) => `${row} ${subject}`)).toEqual(
      'set-early set-256 get-256 set-one get-one mset bulk-set bulk-mset set get miss invalidate'
        .split(' ')
        .flatMap((row) => [
          ...['ringcache', 'three Redis', 'one Redis'].map((subject) => `${row} ${subject}`),
          ...(more.length === 0 && ['get', 'get-one'].includes(row) ? [`${row} empty server`] : []),
        ]),
    )
    for (const { callsPerSecond } of cells) expect(callsPerSecond).toBeGreaterThan(0)
  },
)

it.skipIf(!hasRedis)(
  'bench full-cache reports the hit ratio and the entries of caches that evict',
  async () => {
    expect(await runFullCache([...short, '--memory', '192', '--row', 'aside'])).toBe(0)
    const cells = JSON.parse(readFileSync(file, 'utf8')) as FullCell[]
    expect(cells.map(({ subject }) => subject)).toEqual(['ringcache', 'three Redis'])
    for (const { hitRatio, entriesPerMb } of cells) {
      expect(hitRatio).toBeGreaterThan(0)
      expect(hitRatio).toBeLessThan(1)
      // A megabyte cannot hold three copies of more values than this, whose mean size is above 3 kB.
      expect(entriesPerMb).toBeLessThan(117)
      expect(entriesPerMb).toBeGreaterThan(0)
    }
  },
)

it.each([
  ['--row get', runNetwork, 'choose of get-1k, '],
  ['--round-trip 0', runNetwork, 'give a number from 0.4'],
  ['--clients 1.5', runLikeForLike, 'give a whole number'],
])('the argument %s is rejected with a message that states the allowed values', async (args, run, advice) => {
  expect(await run(args.split(' '))).toBe(2)
  expect(errors).toHaveBeenLastCalledWith(expect.stringContaining(advice))
})
