import { once } from 'node:events'
import { stat } from 'node:fs/promises'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, connect, createServer } from 'node:net'
import { setTimeout as realSleep } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createTestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/index.ts'

const HOUR_MS = 3_600_000

async function connected(options: TestClusterOptions = {}) {
  const cluster = await createTestCluster(options)
  onTestFinished(() => cluster.close())
  return { cluster, cache: await cluster.connect() }
}

/**
 * Starts a fake database server and connects to it.
 * @returns a function that runs a query over the already open connection
 */
async function openDatabase() {
  const server = createServer((peer) =>
    peer.once('data', () => setTimeout(() => peer.end('row'), 300).unref()),
  )
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const socket = connect((server.address() as AddressInfo).port, '127.0.0.1')
  await Promise.all([once(socket, 'connect'), once(server, 'connection')])
  return async () => {
    socket.write('query')
    return String(await once(socket, 'data'))
  }
}

describe('a test cluster', () => {
  it('keeps serving while a node is killed and restarted', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 7 })
    const cache = await cluster.connect({ timeout: 3000 })
    await cluster.run(cache.set('user:1', { name: 'Ada' }))
    const victim = cluster.nodes[0] as TestNode
    cluster.killNode(victim)
    expect(await cluster.run(cache.get('user:1'))).toEqual({ name: 'Ada' })
    cluster.startNode(victim)
    await cluster.time.advance(5000)
    expect(victim.core?.status().state).toBe('serving')
    cluster.close()
  })

  it('accepts the same region options as an embedded cache, and keeps the default region', async () => {
    const { cluster } = await connected({
      regions: [{ name: 'sessions', size: '64mb', ttl: '30m', maxEntryBytes: '8kb' }],
    })
    expect(cluster.nodes[0]?.core?.control.topology?.regions).toEqual(
      expect.arrayContaining([
        expect.objectContaining({
          name: 'sessions',
          sizeBytes: 2 ** 26,
          ttlMs: HOUR_MS / 2,
          maxEntryBytes: 8192,
        }),
        expect.objectContaining({ name: 'default', ttlMs: 0 }),
      ]),
    )
  })

  it('lets an additional node join', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 8 })
    const added = cluster.addNode()
    cluster.startNode(added)
    await cluster.waitFor(() => added.core?.status().state === 'serving', 10_000)
    cluster.close()
  })

  it('produces the same trace digest for the same seed, and a different digest for another seed', async () => {
    const digest = async (seed: number): Promise<string> => {
      const cluster = await createTestCluster({ nodes: 3, seed })
      const cache = await cluster.connect()
      await cluster.run(cache.set('a', 1))
      cluster.killNode(cluster.nodes[1] as TestNode, { what: 'power' })
      await cluster.time.advance(2000)
      cluster.close()
      return cluster.trace.digest
    }
    expect(await digest(1)).toBe(await digest(1))
    expect(await digest(1)).not.toBe(await digest(2))
  })
})

describe('a loader on a test cluster', () => {
  it('may wait for a real timer between calls of the cache', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    const load = async (): Promise<unknown> => {
      await cache.set('other', 1)
      await realSleep(300)
      return cache.get('other')
    }
    expect(await cluster.run(cache.getOrSet('a', load, { hardTimeout: '2s' }))).toBe(1)
    expect(await cluster.run(cache.get('a'))).toBe(1)
  })

  it('may wait for a reply on a real connection that is already open', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    const query = await openDatabase()
    expect(await cluster.run(cache.getOrSet('a', query, { hardTimeout: '2s' }))).toBe('row')
  })

  it('spends no real time on a virtual timer while a connection is open', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    const query = await openDatabase()
    const wait = vi.spyOn(cluster.time.realIo, 'wait')
    const load = async (): Promise<unknown> => {
      await new Promise<void>((resolve) => cluster.time.after(1000, resolve))
      return [wait.mock.calls.length, await query()]
    }
    expect(await cluster.run(cache.getOrSet('a', load))).toEqual([0, 'row'])
  })

  it('may wait for real I/O while the test has fake timers', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    vi.useFakeTimers({ toFake: ['setTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    expect(await cluster.run(cache.getOrSet('a', async () => (await stat('.')).isDirectory()))).toBe(true)
  })

  it('lets virtual time advance again once its real timer has fired, even if the loader then hangs', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    cache.getOrSet('a', () => realSleep(50).then(() => new Promise(() => {}))).catch(() => {})
    await cluster.run(new Promise<void>((resolve) => cluster.time.after(20_000, resolve)))
    expect(cluster.time.realIo.isAwaited()).toBe(false)
  })

  it('times out if it waits too long for real I/O', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    const loading = cache.getOrSet('a', ({ signal }) => realSleep(HOUR_MS, 1, { signal }), {
      hardTimeout: 50,
    })
    await expect(cluster.run(loading)).rejects.toMatchObject({ code: 'TIMEOUT' })
    expect(cluster.time.realIo.isAwaited()).toBe(false)
  })
})

describe('a real HTTP request to an application on a test cluster', () => {
  /** Starts a server whose handler waits for real timers before and after it increments a counter. */
  async function serving() {
    const { cluster, cache } = await connected()
    const server = createHttpServer(async (_request, response) => {
      await realSleep(20)
      const visits = await cache.increment('visits')
      await realSleep(20)
      response.end(String(visits))
    })
    onTestFinished(() => void server.close().closeAllConnections())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    return { cluster, cache, visit: () => fetch(url).then((response) => response.text()) }
  }

  it('is not assumed while the server only listens', async () => {
    const { cluster } = await serving()
    const waits = vi.spyOn(cluster.time.realIo, 'wait')
    // Other tests of this process may have left connections open.
    const resources = vi.spyOn(process, 'getActiveResourcesInfo').mockReturnValue(['TCPServerWrap'])
    onTestFinished(() => resources.mockRestore())
    await cluster.run(new Promise<void>((resolve) => cluster.time.after(5000, resolve)))
    expect(waits.mock.calls.reduce((sum, [ms]) => sum + ms, 0)).toBeLessThan(100)
  })

  it('may begin after a real timer', async () => {
    const { cluster, visit } = await serving()
    expect(await cluster.run(new Promise((resolve) => setTimeout(resolve, 200)).then(visit))).toBe('1')
  })

  it('waits for its timer although an older timer of the process fires first', async () => {
    const { cluster } = await serving()
    const { realIo } = cluster.time
    let timers = 1
    const resources = vi
      .spyOn(process, 'getActiveResourcesInfo')
      .mockImplementation(() => ['TCPServerWrap', ...Array(timers).fill('Timeout')])
    onTestFinished(() => resources.mockRestore())
    const earlier = Promise.resolve()
    realIo.watchRequest(earlier)
    await earlier
    timers++
    realIo.watchRequest(new Promise(() => {}))
    await realIo.wait(30)
    timers--
    expect(realIo.isAwaited()).toBe(true)
  })

  it('settles in run, also on a reused connection and across a failover', async () => {
    const { cluster, visit } = await serving()
    expect(await cluster.run(visit())).toBe('1')
    expect((await cluster.run(Promise.all([visit(), visit()]))).sort()).toEqual(['2', '3'])
    cluster.killNode(cluster.nodes[0] as TestNode, { what: 'power' })
    expect(await cluster.run(visit())).toBe('4')
    expect(cluster.time.realIo.isAwaited()).toBe(false)
  })

  it('settles in run if it follows a call of the cache', async () => {
    const { cluster, cache, visit } = await serving()
    expect(await cluster.run(cache.increment('visits').then(visit))).toBe('2')
  })

  it('does not make direct calls of the cache wait for real time', async () => {
    const { cluster, cache } = await serving()
    const wait = vi.spyOn(cluster.time.realIo, 'wait')
    await cluster.run(cache.set('a', 1).then(() => cache.get('a')))
    expect(wait).not.toHaveBeenCalled()
  })
})

describe('a long advance of virtual time', () => {
  it.each([1, 3, 5])(
    'needs few simulation events, causes no failover and expires entries on time (%i idle nodes)',
    async (nodes) => {
      const { cluster, cache } = await connected({ nodes })
      await cluster.run(cache.set('a', 1, { ttl: HOUR_MS - 1000 }))
      await cluster.run(cache.set('b', 2, { ttl: HOUR_MS + 1000 }))
      const epoch = cluster.nodes[0]?.core?.control.epoch
      await cluster.time.advance(HOUR_MS)
      expect(cluster.time.events).toBeLessThan(2000 * nodes ** 2)
      expect(await cluster.run(cache.mget(['a', 'b']))).toEqual([undefined, 2])
      expect(cluster.nodes[0]?.core?.control.epoch).toBe(epoch)
    },
  )

  it('serves the cache calls that timers make during the advance', async () => {
    const { cluster, cache } = await connected()
    const counts: Promise<number>[] = []
    cluster.time.after(HOUR_MS / 3, () => counts.push(cache.increment('n')))
    cluster.clientHost('app').after(HOUR_MS / 2, () => counts.push(cache.increment('n')))
    await cluster.time.advance(HOUR_MS)
    expect(await Promise.all(counts)).toEqual([1, 2])
  })

  it('passes an expired lock to a waiting client on time', async () => {
    const { cluster, cache } = await connected({ nodes: 1 })
    await cluster.run(cache.lock('job', { ttl: '30s' }))
    const other = await cluster.connect({}, 'other')
    const takenMs = other.lock('job', { waitTimeout: '5m' }).then(() => cluster.time.monotonicMs())
    await cluster.time.advance(HOUR_MS)
    expect(await takenMs).toBeLessThan(32_000)
  })

  it('does not resume a node that the test has paused', async () => {
    const { cluster } = await connected({ nodes: 1 })
    cluster.nodes[0]?.host.pause()
    await cluster.time.advance(HOUR_MS)
    expect(cluster.nodes[0]?.host.paused).toBe(true)
  })
})
