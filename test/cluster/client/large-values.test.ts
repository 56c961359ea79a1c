import { describe, expect, it, vi } from 'vitest'
import { CopyPool } from '../../../src/client/connection/copy-pool.ts'
import type { WorkScheduler } from '../../../src/kernel/timing/work-scheduler.ts'
import { Opcode } from '../../../src/wire/operations.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'

describe('large values', () => {
  it('are written and read intact, both alone and in batches with small values', async () => {
    const { cache, run } = await openOwnCluster({ compression: false })
    const large = Buffer.alloc(3_000_000, 'large')
    const medium = Buffer.alloc(50_000, 'medium')
    await run(cache.mset({ large, medium, small: 1 }))
    expect(((await run(cache.get('large'))) as Buffer).equals(large)).toBe(true)
    const entry = await run(cache.getEntry('large'))
    expect(large.equals(entry?.value as Buffer)).toBe(true)
    const [a, b, c, d] = (await run(cache.mget(['small', 'large', 'missing', 'medium']))) as unknown[]
    expect([a, c]).toEqual([1, undefined])
    expect((b as Buffer).equals(large) && (d as Buffer).equals(medium)).toBe(true)
  })

  it.for([1, 2, 3, 5])('arrive if a slice ends at one of %i checks, also within a request', async (every) => {
    const { cache, run, cluster } = await openOwnCluster({ compression: false }, { nodes: 1 })
    const keys = Array.from({ length: 60 }, (_, i) => `key-${i}`)
    const values = keys.map((_, i) => Buffer.alloc(300_000, i))
    for (const [i, key] of keys.entries()) await run(cache.set(key, values[i]))
    const work = cluster.nodes[0]?.core?.dataPlane?.replicator.parts.work as WorkScheduler
    let checks = 0
    vi.spyOn(work, 'sliceMs').mockImplementation(() => (++checks % every === 0 ? 0 : 1000))
    // Each round leaves the stream at another distance from its next check.
    for (let count = 60; count > 44; count--) {
      const found = (await run(cache.mget(keys.slice(0, count)))) as Buffer[]
      expect(found.filter((value, i) => values[i]?.equals(value))).toHaveLength(count)
    }
  })

  it('stay in pooled buffers for retries until the write completes', async () => {
    const { cache, run, cluster, time } = await openBench({ compression: false }, { nodes: 1 })
    const node = cluster.node(0)
    const value = (n: number): Buffer => Buffer.alloc(10_000, n)
    node.behave = (op) => (op.opcode === Opcode.set ? 'hold' : undefined)
    const held = [cache.set('1', value(1)), cache.mset({ 2: value(2), 3: value(3) })]
    await time.advance(5)
    node.behave = undefined
    await run(cache.mset({ 4: value(4), 5: value(5) }))
    await run(cache.set('6', value(6)))
    // Closing the streams makes the client encode and send the first three writes again.
    for (const stream of node.streams) stream.close(true)
    await run(Promise.all(held))
    const found = (await run(cache.mget(['1', '2', '3', '4', '5', '6']))) as Buffer[]
    expect(found.map((bytes) => [...new Set(bytes)])).toEqual([[1], [2], [3], [4], [5], [6]])
    const copied = vi.spyOn(CopyPool.prototype, 'copy')
    await run(Promise.all([cache.set('7', value(7)), cache.mset({ 8: value(8) })]))
    const values = copied.mock.results
      .map(({ value }) => value)
      .filter(({ bytes }) => bytes.length === 10_000)
    copied.mockRestore()
    expect(values.map(({ isReleased }) => isReleased)).toEqual([true, true])
  })

  it('can be as large as 16 MiB', async () => {
    const { cache, run } = await openOwnCluster({ compression: false }, { nodes: 1 })
    const largest = Buffer.alloc(16 * 1024 * 1024, 1)
    await run(cache.set('k', largest))
    expect(largest.equals((await run(cache.get('k'))) as Buffer)).toBe(true)
  })

  it('are refused before anything is sent if they exceed the size limit of the cluster', async () => {
    const limited = { nodes: 1, node: { valueBytesMax: 100_000 } }
    const { cache, run, failure, requests } = await openOwnCluster({ compression: false }, limited)
    expect(await failure(cache.set('k', Buffer.alloc(100_001)))).toMatchObject({ code: 'VALUE_TOO_LARGE' })
    expect(requests).toEqual([])
    await run(cache.set('k', Buffer.alloc(100_000)))
  })
})

describe('large values with a slow node or a broken stream', () => {
  it('the client repeats an upload under the same operation id after losing the connection', async () => {
    const { cache, run, cluster, time } = await openBench({ compression: false }, { nodes: 1 })
    const node = cluster.node(0)
    node.behave = (op) => (op.opcode === Opcode.setUploaded ? 'hold' : undefined)
    const value = Buffer.alloc(500_000, 3)
    const write = cache.set('k', value)
    await time.advance(5)
    node.behave = undefined
    for (const stream of node.streams) stream.close(true)
    await run(write)
    const ids = node.received.filter((op) => op.opcode === Opcode.setUploaded).map((op) => op.counter)
    expect(ids.length).toBeGreaterThan(1)
    expect(new Set(ids).size).toBe(1)
    expect(((await run(cache.get('k'))) as Buffer).equals(value)).toBe(true)
  })

  it('the node discards an uploaded value if the set call is aborted or times out', async () => {
    const { cache, run, failure, cluster, time } = await openBench({ compression: false }, { nodes: 1 })
    const node = cluster.node(0)
    await run(cache.set('open', Buffer.alloc(100_000)))
    // The first value is only partly uploaded when the call is aborted, because the stream takes a megabyte at a time.
    const controller = new AbortController()
    const partly = failure(cache.set('partly', Buffer.alloc(8_000_000), { signal: controller.signal }))
    await Promise.resolve()
    controller.abort()
    expect(await partly).toMatchObject({ code: 'ABORTED' })
    // The second value is fully uploaded, but the request that would store it is queued behind an unanswered request.
    node.tamper = () => undefined
    const gate = cache.set('gate', Buffer.alloc(100_000), { timeout: 900 }).catch(() => {})
    await time.advance(100)
    const whole = cache.set('whole', Buffer.alloc(100_000), { timeout: 300 })
    await time.advance(10)
    expect(node.uploadsHeld).toBe(1)
    expect(await failure(whole)).toMatchObject({ code: 'TIMEOUT' })
    await run(gate)
    expect(node.received.some((op) => op.key === 'whole' || op.key === 'partly')).toBe(false)
    expect(node.uploadsHeld).toBe(0)
  })

  it('the client repeats each unfinished read exactly once after the stream breaks', async () => {
    const { cache, run, cluster, time } = await openBench({ compression: false }, { nodes: 1 })
    const node = cluster.node(0)
    const value = Buffer.alloc(100_000, 9)
    await run(cache.mset({ a: value, b: value }))
    node.received.length = 0
    const asked = (key: string): number => node.received.filter((op) => op.key === key).length
    // Drop the answer on the stream for large values, so that the next read stays queued on that stream.
    node.tamper = (message) => (asked('a') === 2 ? undefined : message)
    const first = cache.get('a')
    await time.advance(60)
    node.tamper = undefined
    const second = cache.get('b')
    await time.advance(2)
    expect([asked('a'), asked('b')]).toEqual([2, 1])
    for (const stream of node.streams) stream.close(true)
    for (const read of [first, second]) expect(value.equals((await run(read)) as Buffer)).toBe(true)
    expect([asked('a'), asked('b')]).toEqual([3, 2])
  })

  it('reads still work after a timed-out write and an aborted read', async () => {
    const { cache, run, failure, cluster, time } = await openBench({ compression: false }, { nodes: 1 })
    const node = cluster.node(0)
    await run(cache.set('k', Buffer.alloc(2_000_000)))
    node.behave = () => 'hold'
    expect(await failure(cache.set('w', Buffer.alloc(2_000_000), { timeout: 50 }))).toMatchObject({
      code: 'OUTCOME_UNKNOWN',
    })
    const controller = new AbortController()
    const read = cache.get('k', { signal: controller.signal }).catch((error: unknown) => error)
    await time.advance(2)
    controller.abort()
    expect(await read).toMatchObject({ code: 'ABORTED' })
    node.behave = undefined
    expect(((await run(cache.get('k'))) as Buffer).length).toBe(2_000_000)
  })
})
