/** Tests connections that take long to open and are fast afterwards, as with a slow DNS resolver or a throttled pod. */

import { describe, expect, it, onTestFinished } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { DialOptions, FrameStream } from '../../../src/wire/transport.ts'

interface Attempt {
  readonly from: string
  readonly address: string
  readonly lane: DialOptions['lane']
  readonly atMs: number
  readonly limitMs: number
}

/** A stream that buffers the handshake frames until its connection is established. */
class LateStream implements FrameStream {
  isClosed = false
  readonly #early: Uint8Array[] = []
  #stream: FrameStream | undefined

  get queuedBytes(): number {
    return this.#stream?.queuedBytes ?? 0
  }

  connect(stream: FrameStream): void {
    this.#stream = stream
    for (const frame of this.#early) stream.send(frame)
  }

  send(frame: Uint8Array): boolean {
    return this.#stream?.send(frame) ?? this.#early.push(frame) > 0
  }

  sendParts(...parts: Parameters<FrameStream['sendParts']>): boolean {
    return (this.#stream as FrameStream).sendParts(...parts)
  }

  awaitDrain(): void {}

  pause(): void {
    this.#stream?.pause()
  }

  resume(): void {
    this.#stream?.resume()
  }

  close(abort?: boolean): void {
    this.isClosed = true
    this.#stream?.close(abort)
  }
}

/**
 * A cluster in which a new stream reaches its peer only after `openingMs`. A connection attempt with a shorter timeout
 * fails.
 */
class SlowCluster extends TestCluster {
  openingMs = 0
  attempts: Attempt[] = []

  constructor(nodes: number) {
    super({ nodes })
    onTestFinished(() => this.close())
    const dialer = this.network.dialer.bind(this.network)
    this.network.dialer = (host) => ({
      ...dialer(host),
      open: (address, options, handler) => {
        const { lane, connectTimeoutMs: limitMs = 1000 } = options
        this.attempts.push({ from: host.name, address, lane, atMs: this.time.monotonicMs(), limitMs })
        const open = (): FrameStream => dialer(host).open(address, options, handler)
        if (this.openingMs === 0) return open()
        const stream = new LateStream()
        const isInTime = this.openingMs < limitMs
        host.after(Math.min(this.openingMs, limitMs), () => {
          if (stream.isClosed) return
          if (isInTime) stream.connect(open())
          else handler.closed(new CacheError('UNAVAILABLE', 'no connection in time', { failure: 'timeout' }))
        })
        return stream
      },
    })
  }

  node(at: number): TestNode {
    return this.nodes[at] as TestNode
  }

  limitsOf(from: string): number[] {
    return this.attempts.filter((one) => one.from === from).map(({ limitMs }) => limitMs)
  }

  async form(): Promise<void> {
    for (const node of this.nodes) this.startNode(node)
    await this.waitFor(() => this.isServing(), 60_000)
  }

  cutOff(name: string): void {
    for (const { nodeId } of this.nodes.filter((node) => node.nodeId !== name)) {
      this.network.cut(name, nodeId)
      this.network.cut(nodeId, name)
      this.network.reset(name, nodeId)
    }
  }

  /** Advances time until a connection attempt with the maximum timeout of 8 s has just started. */
  async untilLongestAttempt(from: string, address: string, lane: DialOptions['lane']): Promise<void> {
    this.attempts = []
    const isIt = (one: Attempt): boolean =>
      one.from === from && one.address === address && one.lane === lane && one.limitMs === 8000
    await this.waitFor(() => this.attempts.some(isIt), 30_000)
  }
}

async function formed(nodes: number): Promise<SlowCluster> {
  const cluster = new SlowCluster(nodes)
  await cluster.form()
  return cluster
}

describe('nodes', () => {
  it.for([1300, 5200])('form a cluster even if opening each connection takes %i ms', async (openingMs) => {
    const cluster = new SlowCluster(3)
    cluster.openingMs = openingMs
    await cluster.form()
    // The replication connections are opened last. Their first attempts must already use the longer connect timeout
    // that the node learned from its earlier connections.
    const late = cluster.attempts.filter(({ lane }) => lane === 'operations' || lane === 'bulk')
    expect(Math.min(...late.map(({ limitMs }) => limitMs))).toBeGreaterThan(openingMs)
    expect(late.length).toBeGreaterThanOrEqual(6)
  })

  it('do not raise the connect timeout for a peer that refuses connections', async () => {
    const cluster = await formed(3)
    cluster.killNode(cluster.node(2))
    await cluster.time.advance(5000)
    expect(new Set(cluster.limitsOf('node-1'))).toEqual(new Set([1000]))
  })

  it('restart a pending connection attempt as soon as the peer connects to them', async () => {
    const cluster = await formed(3)
    const away = cluster.node(2)
    cluster.killNode(away, { what: 'power' })
    cluster.network.reset('node-1', away.nodeId)
    await cluster.untilLongestAttempt('node-1', away.address, 'control')
    await cluster.time.advance(3100)
    cluster.startNode(away)
    await cluster.time.advance(300)
    expect(cluster.node(0).core?.control.linkTo(away.nodeId).linked).toBe(true)
  })

  it.for([100, 1100, 3100])(
    'reconnect within 4 s if the network heals %i ms after the start of an 8 s connection attempt',
    async (ms) => {
      const cluster = await formed(3)
      const away = cluster.node(2)
      cluster.cutOff(away.nodeId)
      await cluster.untilLongestAttempt('node-1', away.address, 'control')
      await cluster.time.advance(ms)
      cluster.network.healAll()
      await cluster.time.advance(4000)
      expect(cluster.node(0).core?.control.linkTo(away.nodeId).linked).toBe(true)
    },
  )
})

describe('a client', () => {
  it('raises its connect timeout if connecting takes 1.3 s, and lowers it after a fast reconnect', async () => {
    const cluster = await formed(1)
    cluster.openingMs = 1300
    const cache = await cluster.connect({ timeout: 5000 }, 'app')
    expect(cluster.limitsOf('app')).toEqual([1000, 2000])
    const reconnect = async (): Promise<number[]> => {
      cluster.attempts = []
      cluster.network.reset('app', 'node-1')
      await cluster.time.advance(2000)
      await cluster.run(cache.set('k', 1))
      return cluster.limitsOf('app').map((limitMs) => Math.round(limitMs / 100) * 100)
    }
    expect(await reconnect()).toEqual([2600])
    cluster.openingMs = 0
    expect(await reconnect()).toEqual([2600])
    expect(await reconnect()).toEqual([1000])
  })

  it('does not restart its slow connection attempts to other nodes when the first topology arrives', async () => {
    const cluster = await formed(3)
    cluster.openingMs = 1300
    await cluster.connect({}, 'app')
    await cluster.time.advance(3000)
    expect(cluster.limitsOf('app')).toEqual([1000, 1000, 1000, 2000, 2000, 2000])
  })

  it("raises its connect timeout if the node's handshake response is late", async () => {
    const cluster = await formed(1)
    cluster.network.delay('node-1', 'app', 1300)
    await cluster.connect({}, 'app')
    expect(cluster.limitsOf('app')).toEqual([1000, 2000])
  })

  it('gives up when connectTimeout expires, even if a connection attempt is still running', async () => {
    const cluster = await formed(1)
    cluster.openingMs = 3000
    const startMs = cluster.time.monotonicMs()
    await expect(cluster.connect({ connectTimeout: 4000 }, 'app')).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(4100)
    expect(cluster.limitsOf('app')).toEqual([1000, 2000, 4000])
  })

  it('doubles its connect timeout after repeated failures, up to 8 s, and then returns to the initial timeout', async () => {
    const cluster = await formed(1)
    await cluster.connect({}, 'app')
    cluster.attempts = []
    cluster.cutOff('app')
    await cluster.time.advance(20_000)
    expect(cluster.limitsOf('app').slice(0, 6)).toEqual([1000, 1000, 2000, 4000, 8000, 1000])
  })

  it('treats an unresponsive node as down after 2 s, while the connection attempt continues', async () => {
    const cluster = await formed(1)
    cluster.openingMs = 1300
    const cache = await cluster.connect({ timeout: 20_000, retry: () => false }, 'app')
    cluster.cutOff('app')
    await cluster.time.advance(10)
    const startMs = cluster.time.monotonicMs()
    await expect(cluster.run(cache.get('k'))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(2200)
  })

  it('restarts a pending connection attempt as soon as the cluster reports that the node is back', async () => {
    const cluster = await formed(3)
    const cache = await cluster.connect({}, 'app')
    const away = cluster.node(2)
    cluster.killNode(away, { what: 'power' })
    await cluster.untilLongestAttempt('app', away.address, 'operations')
    await cluster.time.advance(3100)
    expect(cache.status).toBe('degraded')
    cluster.startNode(away)
    await cluster.time.advance(2000)
    expect(cache.status).toBe('connected')
  })
})
