/**
 * Tests that a time to live is a duration: entries expire on time, however the wall clocks of the nodes differ and
 * jump.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { uniform } from '../../../src/kernel/random.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'

const HOUR_MS = 3_600_000
/** The tolerance for expiry times. It covers the duration of a write, a takeover and the removal of an entry. */
const SLACK_MS = 1000
const KEYS = 24

let cluster: TestCluster
let cache: Cache

afterEach(() => cluster.close())

/** @param aheadMs how far the wall clock of each node is ahead of the true time */
async function start(aheadMs: readonly number[], options: TestClusterOptions = {}): Promise<void> {
  cluster = new TestCluster({ nodes: aheadMs.length, ...options })
  aheadMs.forEach((ms, i) => void node(i).host.jumpWallClock(ms))
  await cluster.start()
  cache = await cluster.connect({ timeout: 5000 })
}

const node = (i: number): TestNode => cluster.nodes[i] as TestNode

/** A set of entries spread over all partitions, together with their expiry time according to an accurate clock. */
class Entries {
  readonly #name: string
  readonly #endMs: number

  private constructor(name: string, ttlMs: number) {
    this.#name = name
    this.#endMs = cluster.time.monotonicMs() + ttlMs
  }

  static async write(name: string, ttlMs: number): Promise<Entries> {
    const entries = new Entries(name, ttlMs)
    await cluster.run(Promise.all(entries.#keys.map((key) => cache.set(key, name, { ttl: ttlMs }))))
    // Wait until the slowest replica has the entries too.
    await cluster.time.advance(100)
    return entries
  }

  get #keys(): string[] {
    return Array.from({ length: KEYS }, (_, i) => `${this.#name}-${i}`)
  }

  get leftMs(): number {
    return this.#endMs - cluster.time.monotonicMs()
  }

  /**
   * Reads each entry from its primary and from some replica, and checks the result. Does nothing close to the expiry
   * time.
   */
  async check(): Promise<void> {
    if (Math.abs(this.leftMs) < SLACK_MS) return
    for (const key of this.#keys) {
      for (const read of ['primary', 'replica'] as const) {
        const value = await cluster.run(cache.get(key, { read }))
        expect([key, read, value]).toEqual([key, read, this.leftMs > 0 ? this.#name : undefined])
      }
      const ttlMs = await cluster.run(cache.ttl(key))
      if (this.leftMs < 0) expect(ttlMs).toBeUndefined()
      else expect(Math.abs((ttlMs ?? 0) - this.leftMs)).toBeLessThan(SLACK_MS)
    }
  }

  /** Advances time past the expiry of the entries, and checks them shortly before and after it. */
  async checkExpiry(): Promise<void> {
    await cluster.time.advance(Math.max(0, this.leftMs - 2 * SLACK_MS))
    await this.check()
    await cluster.time.advance(Math.max(0, this.leftMs) + 1.5 * SLACK_MS)
    await this.check()
  }
}

/** Waits until every partition has all its copies in sync on running nodes. */
async function waitForAllCopies(): Promise<void> {
  await cluster.waitFor(
    () =>
      cluster.nodes.every(({ core }) => {
        const topology = core?.control.topology
        return (
          core?.status().state === 'serving' &&
          topology?.partitions.every(
            ({ inSync }) =>
              inSync.length === 3 && inSync.every((at) => topology.nodes[at]?.state === 'active'),
          ) === true
        )
      }),
    120_000,
  )
}

const primaryCountOf = ({ core }: TestNode): number => core?.dataPlane?.replicator.primaries.length ?? 0

describe('wall clock jumps', () => {
  it.each([-HOUR_MS, HOUR_MS])('entries expire on time after a jump of %i ms', async (jumpMs) => {
    await start([-jumpMs, -jumpMs, -jumpMs])
    const before = await Entries.write('before', 10_000)
    for (const { host } of cluster.nodes) host.jumpWallClock(jumpMs)
    const after = await Entries.write('after', 5000)
    await before.check()
    await after.checkExpiry()
    await before.checkExpiry()
  })

  it.each([-HOUR_MS, HOUR_MS])(
    'an entry reports correct timestamps and time to live after a jump of %i ms',
    async (jumpMs) => {
      await start([-jumpMs, -jumpMs, -jumpMs])
      for (const { host } of cluster.nodes) host.jumpWallClock(jumpMs)
      await cluster.time.advance(1000)
      await cluster.run(cache.set('key', 1, { ttl: 60_000 }))
      const entry = await cluster.run(cache.getEntry('key'))
      expect(Math.abs((entry?.ttlRemaining ?? 0) - 60_000)).toBeLessThan(SLACK_MS)
      expect(Math.abs((entry?.createdAt ?? 0) - cluster.time.wallMs())).toBeLessThan(SLACK_MS)
      const held = await cluster.run(cache.set('key', 2, { when: 'absent' }))
      const current = held.ok ? undefined : held.current
      expect(current?.expiresAt).toBe(entry?.expiresAt)
      await cluster.run(cache.set('forever', 1, { ttl: 'never' }))
      expect((await cluster.run(cache.getEntry('forever')))?.expiresAt).toBeUndefined()
    },
  )

  it("entries in all partitions expire on time, whichever node's clock jumps", async () => {
    await start([0, 0, 0])
    for (const [i, jumpMs] of [HOUR_MS, -HOUR_MS, 2 * HOUR_MS].entries()) {
      const entries = await Entries.write(`jump-${i}`, 6000)
      node(i).host.jumpWallClock(jumpMs)
      await entries.checkExpiry()
    }
  })
})

describe('nodes whose wall clocks are hours apart', () => {
  it.each(sized([0], [0, 1, 2]))(
    'take over from node %i without expiring entries late or early',
    async (dead) => {
      await start([0, HOUR_MS, -HOUR_MS])
      const short = await Entries.write('short', 15_000)
      const long = await Entries.write('long', 40_000)
      cluster.killNode(node(dead))
      const after = await Entries.write('after', 10_000)
      await long.check()
      await after.checkExpiry()
      await short.checkExpiry()
      cluster.startNode(node(dead))
      await waitForAllCopies()
      await long.checkExpiry()
    },
  )

  it('hand partitions over without expiring entries late or early', async () => {
    await start([0, 0, 0])
    const entries = await Entries.write('moved', 60_000)
    const joining = cluster.addNode()
    joining.host.jumpWallClock(HOUR_MS)
    cluster.startNode(joining)
    await cluster.waitFor(() => primaryCountOf(joining) > 0, 60_000)
    const after = await Entries.write('after', 5000)
    await entries.check()
    await after.checkExpiry()
    await entries.checkExpiry()
  })
})

describe('a follower that takes over', () => {
  it('expires no entry late, even if it has just received delayed log records', async () => {
    await start([0, 0, 0])
    const keys = Array.from({ length: KEYS }, (_, i) => `late-${i}`)
    const entries = await Entries.write('late', 60_000)
    for (const i of [1, 2]) node(i).host.pause()
    const writes = Promise.allSettled(keys.map((key) => cache.set(`{${key}}:other`, 1)))
    await cluster.time.advance(3000)
    for (const i of [1, 2]) node(i).host.resume()
    await cluster.time.advance(1)
    cluster.killNode(node(0))
    await cluster.run(writes)
    await cluster.time.advance(5000)
    await entries.check()
    await entries.checkExpiry()
  })
})

describe('snapshots', () => {
  const SNAPSHOTS = { intervalMs: 2000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

  async function restart(awayMs: number, jumpMs: number): Promise<void> {
    const sinceMs = cluster.time.monotonicMs()
    await cluster.time.advance(3 * SNAPSHOTS.intervalMs)
    expect(cluster.time.monotonicMs()).toBeGreaterThan(sinceMs)
    for (const one of cluster.nodes) cluster.killNode(one)
    for (const { host } of cluster.nodes) host.jumpWallClock(jumpMs)
    await cluster.time.advance(awayMs)
    for (const one of cluster.nodes) cluster.startNode(one)
    await waitForAllCopies()
    // Wait for the client, which may take this long to try to reconnect.
    await cluster.time.advance(2000)
  }

  it('count the downtime of the cluster towards the time to live of their entries', async () => {
    await start([0, 0, 0], { regions: [{ keepAfterLoss: true }], node: { snapshots: SNAPSHOTS } })
    const short = await Entries.write('short', 30_000)
    const long = await Entries.write('long', 120_000)
    await restart(30_000, 0)
    await short.check()
    await long.check()
    await long.checkExpiry()
  })

  it.each([-HOUR_MS, HOUR_MS])(
    'restore entries that expire on time after the wall clock jumps by %i ms',
    async (jumpMs) => {
      await start([-jumpMs, -jumpMs, -jumpMs], {
        regions: [{ keepAfterLoss: true }],
        node: { snapshots: SNAPSHOTS },
      })
      for (const { host } of cluster.nodes) host.jumpWallClock(jumpMs)
      const short = await Entries.write('short', 30_000)
      const long = await Entries.write('long', 120_000)
      await restart(30_000, 0)
      await short.check()
      await long.check()
      await long.checkExpiry()
    },
  )
})

describe.runIf(isFull)('random clock jumps, crashes and restarts', () => {
  it.each([1, 2, 3, 4])('every entry expires on time (seed %i)', async (seed) => {
    await start([0, 0, 0], { seed })
    const { random } = cluster
    const between = (from: number, to: number): number => Math.floor(from + uniform(random) * (to - from))
    for (const { host } of cluster.nodes) host.setClockRate(0.999 + 0.002 * uniform(random))
    const written: Entries[] = []
    for (let round = 0; round < 6; round++) {
      written.push(await Entries.write(`round-${round}`, between(3000, 60_000)))
      node(between(0, 3)).host.jumpWallClock(between(-1, 2) * HOUR_MS)
      const victim = node(between(0, 3))
      cluster.killNode(victim)
      for (const entries of written) await entries.check()
      if (uniform(random) < 0.5) victim.host.jumpWallClock(between(-1, 2) * HOUR_MS)
      cluster.startNode(victim)
      await waitForAllCopies()
      for (const entries of written) await entries.check()
      await cluster.time.advance(between(0, 5000))
    }
    for (const entries of written) await entries.checkExpiry()
  })
})

it('a restarted node reports expiry times by its wall clock from its first moment on', async () => {
  await start([0], {
    node: { snapshots: { intervalMs: 5000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } },
  })
  node(0).host.jumpWallClock(8 * HOUR_MS)
  await cluster.run(cache.set('k', 1, { ttl: HOUR_MS }))
  await cluster.run(cluster.stopNode(node(0)))
  cluster.startNode(node(0))
  const { expiresAt = 0 } = (await cluster.run(cache.getEntry('k'))) ?? {}
  expect((expiresAt - node(0).host.wallMs()) / HOUR_MS).toBeCloseTo(1, 1)
})
