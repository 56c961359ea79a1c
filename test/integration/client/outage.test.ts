/** Tests how an application's calls behave while real node processes are dead, hung or not yet started. */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ConnectionEvent } from '../../../src/client/connection/connection-status.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { type NodeProcesses, startNodeProcesses } from '../../harness/node-processes.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const FIRST_PORT = 17_670
const OPTIONS = { replication: { partitions: 64 } }
/**
 * Raise only the connect timeout. The call timeout keeps its default, because it also determines when a node counts as
 * unreachable. A call may therefore time out on a slow machine, so the tests retry calls that must succeed.
 */
const { connectTimeout } = PATIENT
/**
 * The number of event-loop turns within which an immediately refused call settles. A call that needs a node's answer
 * has to wait for I/O instead.
 */
const TURNS = 3

function eventsOf(cache: Cache): readonly ConnectionEvent[] {
  const events: ConnectionEvent[] = []
  for (const event of ['connected', 'degraded', 'disconnected'] as const)
    cache.on(event, () => events.push(event))
  return events
}

/** Waits a few event-loop turns, and returns 'answered', the call's error, or 'pending'. */
async function endOf(call: Promise<unknown>): Promise<unknown> {
  let end: unknown = 'pending'
  call.then(
    () => {
      end = 'answered'
    },
    (error: unknown) => {
      end = error
    },
  )
  for (let turn = 0; turn < TURNS; turn++) await new Promise((resolve) => setImmediate(resolve))
  return end
}

const CALLS: Record<string, (cache: Cache) => Promise<unknown>> = {
  get: (cache) => cache.get('k'),
  set: (cache) => cache.set('k', 'other'),
  mget: (cache) => cache.mget(Array.from({ length: 100 }, (_, i) => `k${i}`)),
  increment: (cache) => cache.increment('n'),
  'set of a large value': (cache) => cache.set('large', Buffer.alloc(200_000)),
  keys: (cache) => cache.keys(),
  stats: (cache) => cache.stats(),
}

describe('after a majority of the nodes has crashed', () => {
  it('calls to the remaining node fail without retries until the other nodes are back', async () => {
    await using processes = await startNodeProcesses(FIRST_PORT + 9, 3, OPTIONS)
    let retries = 0
    const retry = (): number => {
      retries++
      return 50
    }
    await using cache = await connect({ nodes: processes.addresses, connectTimeout, retry })
    const keys = Array.from({ length: 30 }, (_, i) => `k${i}`)
    await expect.poll(() => Promise.all(keys.map((key) => cache.set(key, key)))).toBeDefined()
    for (const id of ['node1', 'node2']) await processes.kill(id)
    const attempt = async (): Promise<unknown> => {
      retries = 0
      const ends = keys.flatMap((key) => [cache.get(key), cache.set(key, 1)])
      const codes = ends.map((end) =>
        end.then(
          () => 'answered',
          (error: CacheError) => error.code,
        ),
      )
      return { codes: [...new Set(await Promise.all(codes))], retries }
    }
    await expect.poll(attempt).toEqual({ codes: ['UNAVAILABLE'], retries: 0 })
    expect(cache.status).toBe('disconnected')
    for (const id of ['node1', 'node2']) processes.start(id)
    await expect.poll(() => cache.set('k1', 2).catch(() => undefined)).toBeDefined()
    await expect.poll(() => cache.status).toBe('connected')
  })
})

describe('calls fail at once while all nodes are known to be unreachable, and succeed again when the nodes return', () => {
  const ways: readonly [string, (all: NodeProcesses) => Promise<unknown>, (all: NodeProcesses) => void][] = [
    [
      'after kill -9',
      (all) => Promise.all(all.nodes.map(({ id }) => all.kill(id))),
      (all) => {
        for (const { id } of all.nodes) all.start(id)
      },
    ],
    [
      'after a hang',
      async ({ nodes }) => {
        for (const { child } of nodes) child.kill('SIGSTOP')
      },
      ({ nodes }) => {
        for (const { child } of nodes) child.kill('SIGCONT')
      },
    ],
  ]

  it.each(ways)('%s', async (_way, stop, start) => {
    await using processes = await startNodeProcesses(FIRST_PORT + 3, 3, OPTIONS)
    await using cache = await connect({ nodes: processes.addresses, connectTimeout })
    await using idle = await connect({ nodes: processes.addresses.slice(0, 1), connectTimeout })
    await expect.poll(() => [cache.status, idle.status]).toEqual(['connected', 'connected'])
    const events = eventsOf(cache)
    await expect.poll(() => cache.set('k', 'value')).toBeDefined()
    await stop(processes)
    // Act like an application that treats errors as misses, until the client reports that it is disconnected.
    await until(async () => {
      await cache.get('k').catch(() => undefined)
      return cache.status === 'disconnected'
    }, 20)
    for (const [name, call] of Object.entries(CALLS)) {
      expect(await endOf(call(cache)), name).toMatchObject({
        code: 'UNAVAILABLE',
        outcome: 'none',
        message: expect.stringContaining('no node has answered since'),
      })
    }
    expect(await cache.get('k', { fallback: 'from the database' })).toBe('from the database')
    await expect.poll(() => idle.status).toBe('disconnected')

    start(processes)
    await expect.poll(() => [cache.status, idle.status]).toEqual(['connected', 'connected'])
    expect(events.filter((event) => event === 'disconnected')).toEqual(['disconnected'])
    expect(events.at(-1)).toBe('connected')
    // Retry each call, because nodes that have only just returned may not serve their partitions yet.
    for (const [name, call] of Object.entries(CALLS)) {
      const end = (): Promise<unknown> => call(cache).then(() => 'answered', String)
      await expect.poll(end, { message: name }).toBe('answered')
    }
    await expect.poll(() => idle.get('k')).toBe('other')
  })
})

describe('a client that starts before its cluster', () => {
  it('lets the application run without the cache, and connects as soon as the cluster is up', async () => {
    const nodes = [6, 7, 8].map((i) => `127.0.0.1:${FIRST_PORT + i}`)
    await using cache = await connect({ nodes, lazy: true })
    const events = eventsOf(cache)
    expect(cache.status).toBe('connecting')
    expect(await endOf(cache.get('k'))).toBe('pending')
    await expect.poll(() => cache.status).toBe('disconnected')
    expect(await endOf(cache.get('k'))).toMatchObject({ code: 'UNAVAILABLE' })
    await using _processes = await startNodeProcesses(FIRST_PORT + 6, 3, OPTIONS)
    await expect.poll(() => cache.status).toBe('connected')
    await expect.poll(() => cache.set('k', 'value')).toBeDefined()
    await expect.poll(() => cache.get('k')).toBe('value')
    await expect.poll(async () => (await cache.stats()).missing).toEqual([])
    expect(events.filter((event) => event !== 'degraded')).toEqual(['disconnected', 'connected'])
  })
})
