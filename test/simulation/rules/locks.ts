/**
 * Scripted fault scenarios for locks. Only one client at a time holds a lock, whatever happens to nodes, streams and
 * clients, and fencing tokens never decrease.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import type { LockToken } from '../../../src/wire/locks.ts'
import type { RawClient } from '../../support/protocol/raw-client.ts'
import { extendLock, type LockFields, releaseLock, requestLock, takeLock } from './raw-locks.ts'
import { type RuleBench, type Schedule, schedule } from './schedule.ts'

const TWO = 'two clients have the lock'

async function taken(bench: RuleBench, client: RawClient, fields: LockFields): Promise<LockToken> {
  const token = await bench.run(takeLock(client, 'k', fields))
  if (token === undefined) throw new Error('the lock is not granted')
  return token
}

/**
 * Requests the lock repeatedly until it is granted.
 * @returns the time until the grant, in milliseconds
 */
async function waitedFor(bench: RuleBench, at: number, fields: LockFields): Promise<number> {
  const client = await bench.client(at)
  const beganMs = bench.time.monotonicMs()
  while ((await bench.run(takeLock(client, 'k', fields))) === undefined) {
    await bench.time.advance(50)
    if (bench.time.monotonicMs() - beganMs > 60_000) throw new Error('the lock is never granted')
  }
  return bench.time.monotonicMs() - beganMs
}

/** Builds a test scenario in which two real clients use a cluster of complete nodes. */
function clients(
  what: string,
  rules: Schedule['rules'],
  act: (cluster: TestCluster, one: Cache, other: Cache) => Promise<string | undefined>,
): Schedule {
  return {
    what,
    rules,
    run: async (brokenRules) => {
      const cluster = await createTestCluster({
        nodes: 3,
        seed: 1,
        node: { partitionCount: 1 },
        network: { slowShare: 0 },
        ...(brokenRules === undefined ? {} : { brokenRules }),
      })
      try {
        const one = await cluster.connect({ timeout: 5000 }, 'one')
        return await act(cluster, one, await cluster.connect({ timeout: 5000 }, 'other'))
      } finally {
        cluster.close()
      }
    },
  }
}

export const LOCK_SCHEDULES: readonly Schedule[] = [
  schedule('fencing tokens increase across a takeover', ['lock-token-is-version'], {}, async (bench) => {
    const client = await bench.client(0)
    await taken(bench, client, { attempt: 1 })
    await bench.run(releaseLock(client, 'k', 1))
    const before = await taken(bench, client, { attempt: 2 })
    await bench.run(releaseLock(client, 'k', 2))
    bench.die(0)
    const next = bench.primaryOf()
    await bench.waitFor(() => bench.serves(next))
    const after = await taken(bench, await bench.client(next), { attempt: 3 })
    const isHigher =
      after.epoch > before.epoch || (after.epoch === before.epoch && after.sequence > before.sequence)
    return isHigher ? undefined : 'a later holder has a lower token'
  }),
  schedule(
    'a lock is granted only after a quorum has stored the grant',
    ['lock-held-by-quorum'],
    {},
    async (bench) => {
      const cut = await bench.client(0)
      bench.isolate(0)
      const first = await bench.run(takeLock(cut, 'k', { attempt: 1, timeoutMs: 300 }))
      bench.holdDead(0)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      const second = await bench.run(takeLock(await bench.client(next), 'k', { attempt: 2 }))
      return first !== undefined && second !== undefined ? TWO : undefined
    },
  ),
  schedule('a replaced primary does not extend a lock', ['lock-extended-under-lease'], {}, async (bench) => {
    const ttlMs = 1000
    const cut = await bench.client(0)
    const token = await taken(bench, cut, { attempt: 1, ttlMs })
    bench.isolate(0)
    bench.holdDead(0)
    const next = bench.primaryOf()
    let untilMs = 0
    void (async () => {
      for (;;) {
        const sentMs = bench.time.monotonicMs()
        if (!(await extendLock(cut, 'k', token))) return
        untilMs = sentMs + 0.9 * ttlMs
        await new Promise<void>((resolve) => bench.time.after(100, resolve))
      }
    })()
    await bench.waitFor(() => bench.serves(next))
    await waitedFor(bench, next, { attempt: 2 })
    return untilMs > bench.time.monotonicMs() ? TWO : undefined
  }),
  schedule(
    'a new primary restarts the full time to live of each lock',
    ['lock-renewed-by-takeover'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const token = await taken(bench, client, { attempt: 1, ttlMs: 3000 })
      await bench.time.advance(2600)
      const extendedMs = bench.time.monotonicMs()
      if (!(await bench.run(extendLock(client, 'k', token)))) throw new Error('the lock is not extended')
      bench.die(0)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      await waitedFor(bench, next, { attempt: 2 })
      return bench.time.monotonicMs() < extendedMs + 2700 ? TWO : undefined
    },
  ),
  schedule(
    'after a partition loses its data, no lock is granted until all earlier locks have expired',
    ['lock-waits-after-loss', 'lock-wait-is-marked'],
    { replicas: 1 },
    async (bench) => {
      await taken(bench, await bench.client(0), { attempt: 1, ttlMs: 30_000 })
      const heldMs = bench.time.monotonicMs() + 27_000
      bench.die(0)
      bench.invariants.lossAllowed = true
      bench.recover(1)
      await bench.waitFor(() => bench.serves(1))
      bench.addLearner(2)
      await bench.waitFor(() => bench.inSync.includes(2) && bench.record.unsettled.length === 0)
      bench.moveTo(2)
      await bench.waitFor(() => bench.serves(2))
      await waitedFor(bench, 2, { attempt: 2 })
      return bench.time.monotonicMs() < heldMs ? TWO : undefined
    },
  ),
  schedule(
    'releasing an expired lock does not release the lock of the next holder',
    ['lock-names-grant'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      const late = await taken(bench, client, { attempt: 1, ttlMs: 500 })
      await bench.time.advance(600)
      await taken(bench, client, { attempt: 2 })
      await bench.run(releaseLock(client, 'k', 1, late))
      const third = await bench.run(takeLock(client, 'k', { attempt: 3 }))
      return third === undefined ? undefined : TWO
    },
  ),
  schedule(
    'a client that repeats a lock request keeps its place in the queue',
    ['lock-keeps-place'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await taken(bench, client, { attempt: 1 })
      const order: number[] = []
      const ask = (attempt: number): void => {
        void requestLock(client, 'k', { attempt, waitMs: 5000, timeoutMs: 10_000 }).then(({ status }) => {
          if (status === 0) order.push(attempt)
        })
      }
      for (const attempt of [2, 3, 2]) {
        ask(attempt)
        await bench.time.advance(20)
      }
      await bench.run(releaseLock(client, 'k', 1))
      await bench.time.advance(100)
      return order[0] === 2 ? undefined : `the lock went to ${order[0]}, who asked later`
    },
  ),
  clients(
    'a client times a lock from its request, so a delayed grant does not extend the lock',
    ['lock-from-send'],
    async (cluster, one, other) => {
      // All nodes are slow, so that the client does not repeat the request through a relay.
      for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'one', 1500)
      let first: Lock | undefined
      void one.lock('k', { ttl: 2000 }).then((lock) => {
        first = lock
      })
      await cluster.time.advance(500)
      const second = await cluster.run(other.lock('k'))
      return first?.signal.aborted === false && !second.signal.aborted ? TWO : undefined
    },
  ),
  clients(
    'code that runs after a process pause sees that its lock has expired',
    ['lock-reads-clock'],
    async (cluster, one, other) => {
      const lock = await cluster.run(one.lock('k', { ttl: 2000 }))
      const host = cluster.clientHost('one')
      let isUsed = false
      // Check the lock as soon as the paused process resumes. This timer is due before the lock's expiry timer, so it
      // fires first.
      host.after(500, () => {
        isUsed = !lock.signal.aborted
      })
      host.pause()
      const next = await cluster.run(other.lock('k'))
      host.resume()
      await cluster.time.advance(10)
      return isUsed && !next.signal.aborted ? TWO : undefined
    },
  ),
  clients(
    'an aborted lock request does not leave the lock held',
    ['lock-unwanted-released'],
    async (cluster, one, other) => {
      const lock = await cluster.run(other.lock('k'))
      const abort = new AbortController()
      const given = one.lock('k', { signal: abort.signal }).catch(() => {})
      await cluster.time.advance(100)
      abort.abort()
      await cluster.run(given)
      await cluster.run(lock.release())
      const beganMs = cluster.time.monotonicMs()
      await cluster.run(other.lock('k', { waitTimeout: 20_000 }))
      return cluster.time.monotonicMs() - beganMs < 1000 ? undefined : 'nobody has the lock for seconds'
    },
  ),
]
