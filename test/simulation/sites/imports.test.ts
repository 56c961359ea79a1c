/**
 * Tests how a site applies changes from another site that arrive late, twice or after lost messages, or that conflict
 * with local changes.
 */

import { describe, expect, test } from 'vitest'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import { type Bus, direct, synchronizer } from '../../../src/sites/index.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { LinkedSite, linkedSites } from '../../support/sites/linked-sites.ts'
import { siteOf } from '../../support/sites/sites.ts'

type Message = () => Promise<void>

/** Starts two sites with one partition each. The messages of `eu` arrive only when the test delivers them. */
async function deliveredByHand() {
  const linked = await linkedSites(['eu', 'us'], { cluster: { node: { partitionCount: 1 } } })
  const { eu, us, run, settle } = linked
  await run(eu.sync.close())
  const far = await eu.cluster.connect({ nodes: us.cluster.nodes.map(({ address }) => address) })
  const waiting: Message[] = []
  const open: Bus['open'] = async (context) => {
    const inner = await direct({ us: far }).open(context)
    const send = async (message: Uint8Array): Promise<void> =>
      void waiting.push(() => inner.send(message, 'us'))
    return { messageBytesMax: 200_000, inFlightMax: 1, isBroadcast: false, send, close: () => inner.close() }
  }
  await run(synchronizer(eu.cache, { bus: { open } }))
  /** Delivers the messages in one event-loop turn, and waits until the site `us` has applied them. */
  const deliver = (...messages: Message[]) => run(Promise.all(messages.map((message) => message())))
  await settle()
  await deliver(...waiting.splice(0))
  const messagesOf = async (change: Promise<unknown>): Promise<Message[]> => {
    await run(change)
    await eu.cluster.time.advance(200)
    expect(waiting).not.toEqual([])
    return waiting.splice(0)
  }
  return { ...linked, deliver, messagesOf }
}

/** Returns a list that collects the values of each conflict that the site raises, with the winning value first. */
function conflictsOf({ sync }: LinkedSite): unknown[][] {
  const raised: unknown[][] = []
  sync.on('conflict', (_, versions) => raised.push(versions.map(({ value }) => value)))
  return raised
}

describe('messages from another site', () => {
  test('are applied when they arrive together, even if messages between them were lost', async () => {
    const { eu, us, run, deliver, messagesOf } = await deliveredByHand()
    const arriving: Message[] = []
    for (const value of [1, 2, 3, 4, 5]) {
      const messages = await messagesOf(eu.cache.set('k', value))
      if (value % 2 === 1) arriving.push(...messages)
    }
    await deliver(...arriving)
    expect(await run(us.cache.get('k'))).toBe(5)
    expect(await us.from(eu)).toMatchObject({ gaps: 2, imported: 3 })
  })

  test('a duplicate invalidation is skipped even if it arrives together with a new invalidation', async () => {
    const { eu, us, deliver, messagesOf } = await deliveredByHand()
    const first = await messagesOf(eu.cache.invalidateTags('a'))
    const second = await messagesOf(eu.cache.invalidateTags('b'))
    // The duplicate and the second invalidation wait until the first invalidation has been applied, and are then
    // processed as one batch.
    await deliver(...first, ...first, ...second)
    expect(await us.from(eu)).toMatchObject({ gaps: 0, imported: 2 })
  })

  test('a value is stored even if an earlier tag invalidation was lost in transit', async () => {
    const { eu, us, run, deliver, messagesOf } = await deliveredByHand()
    await messagesOf(eu.cache.invalidateTags('lost'))
    const invalidation = await messagesOf(eu.cache.invalidateTags('t'))
    await deliver(...invalidation, ...(await messagesOf(eu.cache.set('k', 1, { tags: ['t'] }))))
    expect(await run(us.cache.get('k'))).toBe(1)
    expect(await us.from(eu)).toMatchObject({ gaps: 1, dropped: 0 })
  })
})

describe('conflict detection', () => {
  test('reports no conflict between two values if a third value has replaced both', async () => {
    const { eu, us, ap, run, settle, cut } = await linkedSites(['eu', 'us', 'ap'])
    const raised = conflictsOf(eu)
    cut(true)
    for (const { cache, name } of [eu, us, ap]) {
      await run(cache.set('k', name))
      await settle()
    }
    ap.cut.clear()
    await settle()
    expect(await run(eu.cache.get('k'))).toBe('ap')
    us.cut.clear()
    await settle()
    expect(await eu.from(us)).toMatchObject({ imported: 1 })
    expect(await run(eu.cache.get('k'))).toBe('ap')
    expect(raised).toEqual([])
  })

  test('reports no conflict with a value that the other site has cleared', async () => {
    const { eu, us, run, settle, cut } = await linkedSites(['eu', 'us'])
    const raised = conflictsOf(eu)
    cut(true)
    await run(eu.cache.set('k', 'cleared'))
    await settle()
    await run(us.cache.clear())
    await run(us.cache.set('k', 'new'))
    cut(false)
    await settle()
    expect([await run(eu.cache.get('k')), await run(us.cache.get('k'))]).toEqual(['new', 'new'])
    expect(raised).toEqual([])
  })
})

test('in invalidate mode, another site can shorten the time to live of an entry but cannot extend it', async () => {
  const { eu, us, run, settle } = await linkedSites(['eu', 'us'], { sites: { mode: 'invalidate' } })
  for (const { cache, name } of [eu, us]) await run(cache.getOrSet('k', () => name, { ttl: '1m' }))
  const leftAfter = async (ttl: '1h' | '30s'): Promise<unknown> => {
    await run(eu.cache.expire('k', ttl))
    await settle()
    return run(us.cache.ttl('k'))
  }
  expect(await leftAfter('1h')).toBeLessThan(60_000)
  expect(await leftAfter('30s')).toBeLessThan(30_000)
  expect(await us.from(eu)).toMatchObject({ imported: 2 })
})

test('a new site receives no value that was written before the site was added', async () => {
  const { eu, us, run, settle } = await linkedSites(['eu', 'us'])
  // Stop the synchronizer of `eu`, so that `us` does not receive the following write. The next synchronizer must then
  // start reading the log from before that write.
  await run(eu.sync.close())
  await run(eu.cache.set('k', 'replaced'))
  await run(us.cache.set('k', 'new'))
  await settle()
  const cluster = await createTestCluster({ nodes: 1, site: 'ap', beside: eu.cluster })
  const members = [await siteOf('eu', eu.cluster), await siteOf('us', us.cluster)]
  await run(addSite(await siteOf('ap', cluster), members, { regions: ['default'] }))
  const ap = new LinkedSite('ap', cluster, await cluster.connect(), undefined)
  await ap.start()
  await eu.reach(ap)
  await eu.start()
  await settle()
  expect(await ap.from(eu)).toMatchObject({ imported: 1 })
  expect(await run(ap.cache.get('k'))).toBeUndefined()
  cluster.close()
})

test('a status call fails with UNAVAILABLE if the cluster is replaced by a new cluster during the call', async () => {
  const { eu, run } = await linkedSites(['eu', 'us'], { client: { timeout: '30s' } })
  const { cluster } = eu
  for (const node of cluster.nodes) cluster.killNode(node)
  const status = eu.sync.status()
  for (const node of cluster.nodes) cluster.startNode(node, { disk: 'empty' })
  await expect(run(status)).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining('created anew'),
  })
})
