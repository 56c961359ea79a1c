/** Tests scheduled and event-driven warming, with several application processes on a test cluster. */

import { EventEmitter } from 'node:events'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { Warmer, type WarmerOptions } from '../../../src/warming/index.ts'

const load = (keys: readonly string[]): readonly string[] => keys

async function processes(names: readonly string[], options: WarmerOptions = {}) {
  const cluster = await createTestCluster({ nodes: 1, regions: [{}, { name: 'users' }] })
  onTestFinished(() => cluster.close())
  const onError = vi.fn()
  const all = []
  for (const name of names) {
    const [cache, host] = [await cluster.connect({}, name), cluster.clientHost(name)]
    all.push({ name, cache, host, warmer: new Warmer(cache, { host, onError, ...options }) })
  }
  return { cluster, all, first: all[0] as (typeof all)[number], onError }
}

function advanceTo({ time }: TestCluster, seconds: number): Promise<void> {
  return time.advance(seconds * 1000 - time.monotonicMs())
}

describe('a scheduled warming job', () => {
  it("runs once per scheduled time, even if the processes' clocks differ and the runs are short", async () => {
    const { cluster, all, onError } = await processes(['a', 'b', 'c'])
    const source = vi.fn(() => ['k'])
    for (const [i, { host, warmer }] of all.entries()) {
      host.jumpWallClock(3000 * i)
      warmer.schedule('job', { cron: '*/10 * * * * *', source, load, ttl: '1h' })
    }
    await advanceTo(cluster, 32)
    expect(source).toHaveBeenCalledTimes(3)
    expect(await cluster.run(Promise.all(all.map(({ cache }) => cache.get('k'))))).toEqual(['k', 'k', 'k'])
    expect(onError).not.toHaveBeenCalled()
  })

  it.for(['dies', 'stops'])('is taken over by another process if the current process %s', async (how) => {
    const { cluster, all } = await processes(['a', 'b', 'c'])
    const started: string[] = []
    for (const { name, host, warmer } of all) {
      const source = async () => {
        started.push(name)
        await sleep(host, 12_000)
        return ['k']
      }
      warmer.schedule('job', { cron: '5 0 * * * *', source, load: () => [name], ttl: '1h' })
    }
    await advanceTo(cluster, 6)
    const holder = all.find(({ name }) => name === started[0])
    if (how === 'dies') holder?.host.crash()
    else await cluster.run(Promise.resolve(holder?.warmer.close()))
    await advanceTo(cluster, 45)
    expect(started).toHaveLength(2)
    expect(await cluster.run((await cluster.connect()).get('k'))).toBe(started[1])
  })

  it('uses its time zone, and is independent of a job with the same name in another region', async () => {
    const { cluster, first } = await processes(['a'])
    const source = vi.fn(() => [])
    for (const cache of [first.cache, first.cache.region('users')])
      new Warmer(cache, { host: first.host }).schedule('job', {
        cron: '5 30 5 * * *',
        timeZone: 'Asia/Kolkata',
        source,
      })
    await advanceTo(cluster, 6)
    expect(source).toHaveBeenCalledTimes(2)
  })

  it('reports each failed run once, and keeps running until it is stopped', async () => {
    const { cluster, all, onError } = await processes(['a', 'b'])
    const error = new Error('the database is down')
    const source = vi.fn(() => Promise.reject(error))
    const jobs = all.map(({ warmer }) => warmer.schedule('job', { cron: '*/5 * * * * *', source }))
    await advanceTo(cluster, 11)
    await cluster.run(Promise.all(jobs.map((job) => job.stop())))
    await advanceTo(cluster, 16)
    expect(onError.mock.calls).toEqual(Array(2).fill([error, 'job']))
  })

  it('reports an error that names the option stateRegion if the region for job state does not exist', async () => {
    const { cluster, first, onError } = await processes(['a'], { stateRegion: 'missing' })
    first.warmer.schedule('job', { cron: '5 * * * * *', source: [] })
    await advanceTo(cluster, 10)
    expect(onError.mock.calls).toMatchObject([
      [{ code: 'UNKNOWN_REGION', message: expect.stringContaining('stateRegion') }, 'job'],
    ])
  })

  it('is refused with an invalid cron expression, a single-use iterator as source, or a duplicate name', async () => {
    const { warmer } = (await processes(['a'])).first
    expect(() => warmer.schedule('job', { cron: 'often', source: [] })).toThrow('not a valid schedule')
    expect(() => warmer.schedule('job', { cron: '@daily', source: ['k'].values() })).toThrow('only once')
    warmer.schedule('job', { cron: '@daily', source: [] })
    expect(() => warmer.schedule('job', { cron: '@daily', source: [] })).toThrow('already')
  })
})

describe('event-driven warming', () => {
  it('loads each key in only one process, although all processes receive the event from a channel', async () => {
    const { cluster, all, first } = await processes(['a', 'b', 'c'])
    const loader = vi.fn(load)
    for (const { warmer } of all)
      await cluster.run(warmer.onMessage('logins', { source: (id: number) => [`user:${id}`], load: loader }))
    await cluster.run(Promise.all([1, 2].map((id) => first.cache.publish('logins', id))))
    await cluster.time.advance(200)
    expect(loader.mock.calls.flatMap(([keys]) => keys).sort()).toEqual(['user:1', 'user:2'])
    await cluster.run(first.warmer.close())
    await cluster.time.advance(200)
    expect(await cluster.run(first.cache.publish('logins', 3))).toBe(2)
  })

  it('loads the keys of several events in one batch, even if other events fail or overflow the queue', async () => {
    const { cluster, first, onError } = await processes(['a'])
    const emitter = new EventEmitter()
    const error = new Error('no such user')
    const source = async (id: number) => (id === 1 ? Promise.reject(error) : [`user:${id}`])
    const loader = vi.fn(load)
    const job = first.warmer.onEvent(emitter, 'login', { source, load: loader, maxQueued: 3 })
    for (let id = 0; id < 5; id++) emitter.emit('login', id)
    await cluster.time.advance(200)
    expect(loader.mock.calls.map(([keys]) => keys)).toEqual([['user:0', 'user:2']])
    expect(job.dropped).toBe(2)
    expect(onError.mock.calls).toMatchObject([
      [{ code: 'OVERLOADED' }, 'login'],
      [error, 'login'],
    ])
    emitter.emit('login', 9)
    await cluster.time.advance(200)
    expect(await cluster.run(first.cache.get('user:9'))).toBe('user:9')
    await cluster.run(job.stop())
    expect(emitter.listenerCount('login')).toBe(0)
  })
})

it.for(['warmer', 'cache'])('no timer or listener outlives a closed %s', async (what) => {
  const { cluster, first, onError } = await processes(['a'])
  const host = new VirtualTime()
  const warmer = new Warmer(first.cache, { host, onError })
  const emitter = new EventEmitter()
  warmer.schedule('job', { cron: '@daily', source: [] })
  warmer.predictive({ load })
  warmer.onEvent(emitter, 'login', { source: () => [] })
  await cluster.time.advance(10)
  expect(host.pending).toBeGreaterThan(0)
  await cluster.run(what === 'cache' ? first.cache.close() : warmer.close())
  await cluster.time.advance(10)
  expect([host.pending, emitter.listenerCount('login'), onError.mock.calls]).toEqual([0, 0, []])
  await expect(warmer.warm([])).rejects.toMatchObject({ code: 'CLOSED' })
})
