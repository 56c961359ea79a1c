/** Tests that an entry's `valueVersion` is unaffected by changes of its time to live, on every replica. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { Version } from '../../../src/kernel/ids.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)

async function start(seed: number, withSnapshots = false): Promise<Cache> {
  const snapshots = { intervalMs: 3000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
  cluster = await createTestCluster({
    nodes: 3,
    seed,
    ...(withSnapshots ? { regions: [{ keepAfterLoss: true }], node: { snapshots } } : {}),
  })
  return cluster.connect({ timeout: 10_000 })
}

const KEYS = Array.from({ length: 30 }, (_, i) => `session-${i}`)

/** Stores entries and then changes their time to live. Returns the versions of the original writes. */
async function storeAndTouch(cache: Cache): Promise<Map<string, Version>> {
  const versions = new Map<string, Version>()
  for (const key of KEYS)
    versions.set(key, await run(cache.set(key, { of: key }, { ttl: '1h', tags: ['s'] })))
  for (const key of KEYS) await run(cache.expire(key, '2h'))
  for (const key of KEYS) await run(cache.getAndTouch(key, { ttl: '3h' }))
  return versions
}

/** Asserts that every replica reports the original version of each entry as its `valueVersion`. */
async function expectOnAll(cache: Cache, versions: ReadonlyMap<string, Version>): Promise<void> {
  for (const { nodeId } of cluster.nodes)
    for (const [key, version] of versions) {
      const entry = await run((cache as CacheClient).inspect(nodeId).getEntry(key))
      expect([nodeId, key, entry?.valueVersion]).toEqual([nodeId, key, version])
      expect(entry?.version).not.toEqual(version)
      expect(entry?.tags).toEqual(['s'])
    }
}

function isWhole(): boolean {
  return cluster.nodes.every(({ core }) => {
    const partitions = core?.control.topology?.partitions
    return (
      core?.status().state === 'serving' && partitions?.every(({ inSync }) => inSync.length === 3) === true
    )
  })
}

describe('the valueVersion of an entry', () => {
  it('still matches in a condition after a touch, but not after a write', async () => {
    const cache = await start(1)
    const first = await run(cache.set('k', 1, { ttl: '1h' }))
    await run(cache.touch('k'))
    expect(await run(cache.set('k', 2, { when: { version: first } }))).toMatchObject({
      ok: false,
      current: { value: 1, valueVersion: first },
    })
    const second = await run(cache.set('k', 2, { when: { valueVersion: first } }))
    expect(second).toMatchObject({ ok: true })
    expect(await run(cache.set('k', 3, { when: { valueVersion: first } }))).toMatchObject({ ok: false })
    const entry = await run(cache.getEntry('k'))
    expect(entry?.valueVersion).toEqual(entry?.version)

    await run(cache.expire('k', '2h'))
    const valueVersion = entry?.valueVersion as Version
    const check = (version: Version): Promise<unknown> =>
      run(cache.atomic().check('k', { valueVersion: version }).increment('{k}n').execute())
    expect(await check(first)).toEqual({ ok: false, failedCheck: 0 })
    expect(await run(cache.delete('k', { when: { valueVersion: first } }))).toBe(false)
    expect(await run(cache.delete('k', { when: { valueVersion } }))).toBe(true)
    expect(await check(valueVersion)).toEqual({ ok: false, failedCheck: 0 })
  })

  it('does not change when a call only restarts the time to live of a counter', async () => {
    const cache = await start(2)
    await run(cache.count('c', 1, { ttl: '1h' }))
    const before = await run(cache.getEntry('c'))
    await run(cache.count('c', -1, { ttl: '1h', min: 1, restartTtl: true }))
    const after = await run(cache.getEntry('c'))
    expect(after?.valueVersion).toEqual(before?.version)
    expect(after?.version).not.toEqual(before?.version)
    await run(cache.count('c'))
    expect((await run(cache.getEntry('c')))?.valueVersion).not.toEqual(before?.version)
  })

  it('is copied to a node that lost its memory', async () => {
    const cache = await start(3)
    const versions = await storeAndTouch(cache)
    await cluster.time.advance(500)
    await expectOnAll(cache, versions)
    const last = cluster.nodes[2] as TestNode
    cluster.killNode(last)
    await cluster.time.advance(2000)
    cluster.startNode(last, { disk: 'empty' })
    await cluster.waitFor(isWhole, 60_000)
    await expectOnAll(cache, versions)
  })

  it('is restored when the cluster restarts from its snapshots', async () => {
    const cache = await start(4, true)
    const versions = await storeAndTouch(cache)
    const sinceMs = cluster.time.wallMs()
    await cluster.waitFor(
      () => cluster.nodes.every(({ core }) => (core?.status().snapshots?.lastMs ?? 0) > sinceMs),
      20_000,
    )
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.waitFor(isWhole, 120_000)
    await cluster.time.advance(2000)
    await expectOnAll(cache, versions)
  })
})
