import { describe, expect, it } from 'vitest'
import { Opcode } from '../../../src/wire/operations.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'

describe('batching', () => {
  it("collects new calls in one frame while a node's response is overdue", async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 1 })
    const node = cluster.node(0)
    let release: (() => void) | undefined
    node.tamper = (message) => {
      node.tamper = undefined
      release = () => {
        for (const stream of node.streams) stream.send(message)
      }
      return undefined
    }
    const first = cache.get('a')
    await time.advance(60)
    expect(node.frames).toEqual([1])
    const rest: Promise<unknown>[] = []
    for (let i = 0; i < 3; i++) {
      rest.push(cache.get(`b${i}`), cache.get(`c${i}`))
      await time.advance(1)
    }
    expect(node.frames).toEqual([1])
    release?.()
    await run(Promise.all([first, ...rest]))
    expect(node.frames).toEqual([1, 6])
  })

  it.each(['get', 'delete'] as const)(
    'the client sends a %s without waiting for a batch only after many sequential calls',
    async (method) => {
      const { cache, run, cluster } = await openBench({}, { nodes: 1 })
      const { frames } = cluster.node(0)
      const framesOfBurstAfter = async (singleCalls: number) => {
        for (let i = 0; i < singleCalls; i++) await run<unknown>(cache[method]('single'))
        const before = frames.length
        await run(Promise.all(['a', 'b', 'c'].map((key) => cache[method](key))))
        return frames.slice(before)
      }
      expect(await framesOfBurstAfter(20)).toEqual([1, 2])
      expect(await framesOfBurstAfter(0)).toEqual([3])
      expect(await framesOfBurstAfter(10)).toEqual([3])
    },
  )

  it('the client never sends a write that is made and aborted in the same event-loop turn', async () => {
    const { cache, run, failure } = await openBench({}, { nodes: 1 })
    for (let i = 0; i < 20; i++) await run(cache.set('key', 'kept'))
    const controller = new AbortController()
    const write = cache.set('key', 'aborted', { signal: controller.signal })
    controller.abort()
    expect(await failure(write)).toMatchObject({ code: 'ABORTED' })
    expect(await run(cache.get('key'))).toBe('kept')
  })

  it('a write that waits for its quorum does not delay reads of other keys', async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 1 })
    const node = cluster.node(0)
    node.behave = (op) => (op.opcode === Opcode.set ? 'hold' : undefined)
    let written = false
    void cache.set('w', 1).then(
      () => {
        written = true
      },
      () => {},
    )
    await time.advance(1)
    for (let i = 0; i < 5; i++) expect(await run(cache.get(`r${i}`))).toBeUndefined()
    expect(written).toBe(false)
  })

  it('starts a new frame before a frame exceeds the flow-control window, and loses no write', async () => {
    const { cache, run, cluster } = await openBench({ compression: false }, { nodes: 1 })
    const values = Array.from({ length: 40 }, (_, i) => Buffer.alloc(20_000, i))
    await run(Promise.all(values.map((value, i) => cache.set(`k${i}`, value))))
    const frames = cluster.nodes[0]?.frames ?? []
    expect(frames.reduce((sum, count) => sum + count, 0)).toBe(40)
    expect(Math.max(...frames)).toBeLessThanOrEqual(3)
    const stored = await run(cache.mget(values.map((_, i) => `k${i}`)))
    expect(stored.every((value, i) => (value as Buffer).equals(values[i] as Buffer))).toBe(true)
  })

  it('rejects calls beyond `maxPending` with OVERLOADED, and accepts calls again later', async () => {
    const { cache, run, failure, cluster, time } = await openBench({ maxPending: 10 }, { nodes: 1 })
    const node = cluster.node(0)
    node.behave = () => 'hold'
    const held = Array.from({ length: 10 }, (_, i) => cache.get(`k${i}`).catch((error: unknown) => error))
    const refused = await failure(cache.get('one-more'))
    expect(refused).toMatchObject({ code: 'OVERLOADED', retryable: true })
    node.behave = undefined
    await time.advance(2_500)
    for (const error of await Promise.all(held)) expect(error).toMatchObject({ code: 'TIMEOUT' })
    // Timed-out calls count towards `maxPending` until the node answers or the stream is closed.
    await time.advance(6_000)
    for (const stream of node.streams) stream.close(true)
    await time.advance(1_000)
    expect(await run(cache.get('k0'))).toBeUndefined()
  })

  it('respects the flow-control credit that the node grants', async () => {
    const { cache, run, cluster, time } = await openBench(
      { compression: false },
      { nodes: 1, creditBytes: 100_000 },
    )
    const node = cluster.node(0)
    node.behave = (op) => (op.key.startsWith('held') ? 'hold' : undefined)
    const held = [0, 1, 2, 3].map((i) => cache.set(`held${i}`, Buffer.alloc(30_000)).catch(() => 'failed'))
    await time.advance(10)
    const other = cache.set('other', Buffer.alloc(30_000))
    await time.advance(10)
    // A frame holds up to two of these values. The credit allows a second frame, but not a third.
    expect(node.received.length).toBeLessThan(5)
    for (const stream of node.streams) stream.close(true)
    node.behave = undefined
    await run(Promise.all([...held, other]))
    expect(await run(cache.has('held3'))).toBe(true)
  })
})
