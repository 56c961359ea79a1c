/** Tests locks on a cluster whose nodes and clients fail. */

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'

let cluster: TestCluster
let [a, b]: Cache[] = []
beforeEach(async () => {
  cluster = await createTestCluster({ nodes: 3, seed: 5, node: { partitionCount: 1 } })
  a = await cluster.connect({ timeout: 5000 }, 'a')
  b = await cluster.connect({ timeout: 5000 }, 'b')
})
afterEach(() => cluster.close())

const clients = (): [Cache, Cache] => [a as Cache, b as Cache]

function primary(): TestNode {
  const found = cluster.nodes.find(({ core }) => (core?.dataPlane?.replicator.primaries.length ?? 0) > 0)
  if (found === undefined) throw new Error('no node is primary')
  return found
}

it('one client at a time holds a lock, and each holder gets a higher fencing token', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k'))
  expect(await cluster.run(other.tryLock('k'))).toBeUndefined()
  await cluster.run(first.release())
  const second = await cluster.run(other.tryLock('k'))
  expect(second?.fencingToken).toBeGreaterThan(first.fencingToken)
  expect(first.signal.aborted).toBe(false)
  await expect(cluster.run(first.extend())).rejects.toMatchObject({ code: 'LOCK_LOST' })
})

it('a lock is unaffected by writes to its key, by clear(), and by locks on other keys', async () => {
  const [one, other] = clients()
  await cluster.run(one.lock('k'))
  await cluster.run(other.set('k', 1))
  expect(await cluster.run(other.tryLock('j'))).toBeDefined()
  expect(await cluster.run(other.keys())).toEqual(['k'])
  expect(await cluster.run(other.clear())).toBe(1)
  expect(await cluster.run(other.tryLock('k'))).toBeUndefined()
  expect((await cluster.run(other.stats())).entries).toBe(0)
})

it('waiting clients get the lock in the order of their requests', async () => {
  const [one] = clients()
  const first = await cluster.run(one.lock('k'))
  const order: number[] = []
  const waiting: Promise<void>[] = []
  for (let i = 0; i < 20; i++) {
    const client = await cluster.connect({}, `waiter-${i}`)
    waiting.push(
      client.withLock('k', () => {
        order.push(i)
      }),
    )
    await cluster.time.advance(20)
  }
  await cluster.run(first.release())
  await cluster.run(Promise.all(waiting))
  expect(order).toEqual(Array.from({ length: 20 }, (_, i) => i))
})

it('lock requests are queued in order of arrival at the node, not in the order in which they were sent', async () => {
  const [one, other] = clients()
  const third = await cluster.connect({}, 'c')
  const first = await cluster.run(third.lock('k'))
  const order: string[] = []
  cluster.network.delay('a', primary().nodeId, 600)
  const waiting = [one.withLock('k', () => order.push('one'))]
  await cluster.time.advance(500)
  waiting.push(other.withLock('k', () => order.push('other')))
  await cluster.time.advance(500)
  await cluster.run(first.release())
  await cluster.run(Promise.all(waiting))
  expect(order).toEqual(['other', 'one'])
})

it('releasing a lock passes it to the next client, even if the response to the release arrives too late', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: '30s' }))
  const next = other.lock('k')
  await cluster.time.advance(100)
  cluster.network.delay(primary().nodeId, 'a', 600)
  const late = expect(first.release({ timeout: 450 })).rejects.toMatchObject({
    code: 'OUTCOME_UNKNOWN',
    outcome: 'unknown',
    operation: 'release',
    key: 'k',
  })
  const second = await cluster.run(next, 100)
  expect(second.fencingToken).toBeGreaterThan(first.fencingToken)
  await cluster.run(late)
  await cluster.time.advance(1000)
  await cluster.run(second.extend())
})

it('a lock release that times out can be retried, and its error says how long the lock may stay held', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: '30s' }))
  const { nodeId } = primary()
  cluster.network.cut('a', nodeId)
  await expect(cluster.run(first.release({ timeout: 300 }))).rejects.toThrow('until its ttl has passed')
  expect(await cluster.run(other.tryLock('k'))).toBeUndefined()
  cluster.network.heal('a', nodeId)
  await cluster.run(first.release())
  expect(await cluster.run(other.tryLock('k'))).toBeDefined()
})

it('a lock extension that times out fails with OUTCOME_UNKNOWN, and the holder keeps the lock', async () => {
  const [one] = clients()
  const lock = await cluster.run(one.lock('k', { ttl: 3000 }))
  cluster.network.delay(primary().nodeId, 'a', 600)
  const late = lock.extend({ timeout: 450 })
  await expect(cluster.run(late)).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN', operation: 'extend' })
  expect(lock.signal.aborted).toBe(false)
  await cluster.run(lock.extend())
})

it('a lock is released automatically if it is granted after the request has timed out', async () => {
  const [one, other] = clients()
  cluster.network.delay(primary().nodeId, 'a', 600)
  const refused = one.tryLock('k', { timeout: 450 })
  await expect(cluster.run(refused)).rejects.toMatchObject({ code: 'TIMEOUT', outcome: 'none' })
  cluster.network.delay(primary().nodeId, 'a', 0)
  await cluster.time.advance(500)
  expect(await cluster.run(other.tryLock('k'))).toBeDefined()
})

it('a hundred clients that wait a minute for a lock send only one frame each', async () => {
  const [one] = clients()
  const first = await cluster.run(one.lock('k', { ttl: 30_000 }))
  const names = Array.from({ length: 100 }, (_, i) => `waiter-${i}`)
  const waiters = await Promise.all(names.map((name) => cluster.connect({}, name)))
  // Before counting frames, wait until the clients have opened all streams and learned about all nodes.
  await cluster.time.advance(10_000)
  await cluster.run(first.extend())
  const frames = { sent: 0, received: 0 }
  const trace = cluster.network.onDelivery
  cluster.network.onDelivery = (from, to, body) => {
    trace?.(from, to, body)
    if (names.includes(from)) frames.sent++
    if (names.includes(to)) frames.received++
  }
  let count = 0
  const waiting = waiters.map((waiter) => waiter.withLock('k', () => count++, { waitTimeout: '5m' }))
  for (let i = 0; i < 6; i++) {
    await cluster.time.advance(10_000)
    await cluster.run(first.extend())
  }
  // Each client receives one frame, which confirms that its request has arrived.
  expect(frames).toEqual({ sent: 100, received: 100 })
  expect(count).toBe(0)
  await cluster.run(first.release())
  await cluster.run(Promise.all(waiting))
  expect(count).toBe(100)
})

it("a client keeps its place in a lock's queue, even if an older node times out the request every 30 s", async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: 30_000 }))
  const locks = primary().core?.dataPlane?.features.lockRequests
  if (locks === undefined) throw new Error('no locks')
  const execute = locks.execute.bind(locks)
  const asked = vi.spyOn(locks, 'execute').mockImplementation((context) => {
    // Imitate an earlier release, which limits every operation to 30 s, including a wait for a lock.
    context.op.timeoutMs = Math.min(context.op.timeoutMs, 30_000)
    return execute(context)
  })
  const order: string[] = []
  const waiting = [other.withLock('k', () => order.push('other'), { waitTimeout: '1h' })]
  await cluster.time.advance(20_000)
  await cluster.run(first.extend())
  waiting.push(one.withLock('k', () => order.push('one'), { waitTimeout: '1h' }))
  await cluster.time.advance(20_000)
  expect(asked).toHaveBeenCalledTimes(4)
  await cluster.run(first.release())
  await cluster.run(Promise.all(waiting))
  expect(order).toEqual(['other', 'one'])
})

it('a client that has waited for a minute gets the lock from the new primary after a crash', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: 30_000 }))
  const next = other.lock('k', { waitTimeout: '1h' })
  for (let i = 0; i < 6; i++) {
    await cluster.time.advance(10_000)
    await cluster.run(first.extend())
  }
  cluster.killNode(primary())
  await cluster.time.advance(10_000)
  await cluster.run(first.extend())
  await cluster.run(first.release())
  const second = await cluster.run(next, 1000)
  expect(second.fencingToken).toBeGreaterThan(first.fencingToken)
})

it('a client that has waited for a minute gets the lock even if the primary hangs', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: 30_000 }))
  const next = other.lock('k', { waitTimeout: '1h' })
  for (let i = 0; i < 6; i++) {
    await cluster.time.advance(10_000)
    await cluster.run(first.extend())
  }
  primary().host.pause()
  await cluster.time.advance(10_000)
  await cluster.run(first.release())
  expect((await cluster.run(next, 1000)).fencingToken).toBeGreaterThan(first.fencingToken)
})

it('LOCK_TIMEOUT names the wait after a restart of all nodes, during which nobody holds the lock', async () => {
  const [one] = clients()
  await cluster.run(one.set('k', 1))
  for (const node of cluster.nodes) cluster.killNode(node)
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.run(one.set('k', 1, { timeout: '30s' }))
  await expect(cluster.run(one.lock('k'))).rejects.toThrow(/no lock is granted for 30 s/)
  await cluster.run(one.lock('k', { waitTimeout: '30s' }))
})

it('lock rejects with LOCK_TIMEOUT after waitTimeout', async () => {
  const [one, other] = clients()
  await cluster.run(one.lock('k', { ttl: '30s' }))
  const beganMs = cluster.time.monotonicMs()
  await expect(cluster.run(other.lock('k', { waitTimeout: 700 }))).rejects.toMatchObject({
    code: 'LOCK_TIMEOUT',
    operation: 'lock',
    key: 'k',
    outcome: 'none',
  })
  expect(cluster.time.monotonicMs() - beganMs).toBeGreaterThanOrEqual(700)
  expect(cluster.time.monotonicMs() - beganMs).toBeLessThan(800)
})

it('a lock passes to the next client if its holder does not extend it within its ttl', async () => {
  const [one, other] = clients()
  const first = await cluster.run(one.lock('k', { ttl: 1000 }))
  const beganMs = cluster.time.monotonicMs()
  const second = await cluster.run(other.lock('k'))
  expect(cluster.time.monotonicMs() - beganMs).toBeLessThan(1100)
  expect(first.signal.aborted).toBe(true)
  expect(first.signal.reason).toMatchObject({ code: 'LOCK_LOST' })
  expect(second.fencingToken).toBeGreaterThan(first.fencingToken)
  // A late release by the former holder must not free the lock of the new holder.
  await cluster.run(first.release())
  expect(await cluster.run(one.tryLock('k'))).toBeUndefined()
})

it('withLock holds the lock for as long as its callback runs, even if the primary dies', async () => {
  const [one, other] = clients()
  let isOver = false
  const run = one.withLock(
    'k',
    async ({ signal }) => {
      await new Promise<void>((resolve) => cluster.clientHost('a').after(8000, resolve))
      isOver = true
      return signal.aborted
    },
    { ttl: 3000 },
  )
  await cluster.time.advance(1500)
  cluster.killNode(primary())
  const next = other.lock('k', { waitTimeout: 20_000 }).then((lock: Lock) => [isOver, lock] as const)
  expect(await cluster.run(run)).toBe(false)
  const [wasOver] = await cluster.run(next)
  expect(wasOver).toBe(true)
})

it('a client that aborts its lock request leaves the queue', async () => {
  const [one, other] = clients()
  const third = await cluster.connect({}, 'c')
  const first = await cluster.run(one.lock('k', { ttl: '30s' }))
  const abort = new AbortController()
  const given = other.lock('k', { signal: abort.signal })
  const refused = expect(given).rejects.toMatchObject({ code: 'ABORTED' })
  await cluster.time.advance(100)
  const next = third.lock('k')
  await cluster.time.advance(100)
  abort.abort()
  await refused
  await cluster.run(first.release())
  await cluster.run(next, 500)
})

it('the lock inspector lists locks and releases them by force', async () => {
  const [one] = clients()
  const lock = await cluster.run(one.lock('k', { ttl: 5000 }))
  const { locks } = one as unknown as {
    locks: import('../../../src/client/locks/lock-inspector.ts').LockInspector
  }
  const [listed, ...more] = await cluster.run(locks.list())
  expect(more).toEqual([])
  expect(listed).toMatchObject({ key: 'k', waiting: 0 })
  if (listed === undefined) throw new Error('no lock')
  cluster.network.cut(primary().nodeId, 'a')
  const broken = locks.break(listed)
  await cluster.time.advance(50)
  cluster.network.reset(primary().nodeId, 'a')
  cluster.network.heal(primary().nodeId, 'a')
  expect(await cluster.run(broken)).toBe(true)
  expect(await cluster.run(locks.break(listed))).toBe(false)
  await expect(cluster.run(lock.extend())).rejects.toMatchObject({ code: 'LOCK_LOST' })
  expect(lock.signal.aborted).toBe(true)
})

it.each([7000, 12_000])(
  "a client keeps its place in a lock's queue while it waits much longer than the lock's ttl (%i ms)",
  async (waitMs) => {
    const [one, other] = clients()
    const first = await cluster.run(one.lock('k', { ttl: '30s' }))
    const order: string[] = []
    const work = (name: string) =>
      other.withLock(
        'k',
        () => new Promise((resolve) => cluster.clientHost('b').after(600, () => resolve(order.push(name)))),
        { ttl: '1s', waitTimeout: '1m' },
      )
    const early = work('early')
    await cluster.time.advance(waitMs)
    const late = work('late')
    await cluster.time.advance(200)
    await cluster.run(Promise.all([first.release(), early, late]))
    expect(order).toEqual(['early', 'late'])
  },
)

it.runIf(isFull)(
  'a node takes over all locks of a failed node, even beyond its limit of 65,536 locks',
  async () => {
    await cluster.close()
    cluster = await createTestCluster({ nodes: 3, seed: 5, node: { partitionCount: 3 } })
    const cache = await cluster.connect({ timeout: 20_000 })
    const keys = Array.from({ length: 102_000 }, (_, i) => `k${i}`)
    const tryAll = (some: string[]) =>
      cluster.run(Promise.all(some.map((key) => cache.tryLock(key, { ttl: '30s' }))))
    for (let at = 0; at < keys.length; at += 2000) await tryAll(keys.slice(at, at + 2000))
    cluster.killNode(primary())
    expect(new Set(await tryAll(keys.filter((_, i) => i % 50 === 0)))).toEqual(new Set([undefined]))
  },
)
