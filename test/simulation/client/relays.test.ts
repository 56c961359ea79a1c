/** Tests when a client turns to a relay and back, and which tunnels the nodes refuse. */

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { PeerAccess } from '../../../src/membership/peer-access.ts'
import { createTestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/index.ts'
import { FrameType, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import { decodeError, encodeHello } from '../../../src/wire/handshake.ts'
import { encodePeerHello } from '../../../src/wire/peers/peer-frames.ts'
import type { DialOptions, Remote } from '../../../src/wire/transport.ts'
import { encodeLocate, encodeRelay, encodeTunnelCaller } from '../../../src/wire/tunnel.ts'
import { primaryOf } from '../../harness/primary-of.ts'

const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)
const LARGE = Buffer.from(Array.from({ length: 1_500_000 }, (_, i) => (i * i) % 251))
const TOKENS: TestClusterOptions = {
  authenticator: {
    identify(_remote, token) {
      if (token !== 'right') throw new CacheError('UNAUTHENTICATED', 'the token is wrong')
      return { name: 'shop', roles: ['admin'], proof: 'token' }
    },
  },
}

async function start(options: TestClusterOptions = {}, client: ConnectOptions = {}) {
  const cluster = await createTestCluster(options)
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ compression: false, ...client })
  const [first, target, third] = cluster.nodes as [TestNode, TestNode, TestNode]
  const frames: number[] = []
  cluster.network.hold(({ type }) => frames.push(type) < 0)
  let rounds = 0
  return {
    cluster,
    cache,
    first,
    target,
    third,
    key: KEYS.find((key) => primaryOf(cache, key) === target.nodeId) as string,
    sent: (type: number) => frames.filter((one) => one === type).length,
    relays: (node = target) => node.core?.clients().map(({ relay }) => relay),
    cut(node = target, host = 'app') {
      cluster.network.cut(host, node.nodeId)
      cluster.network.cut(node.nodeId, host)
    },
    /** Increments all keys ten times a second. No call may fail, or count twice. */
    async count(ms: number) {
      for (const endMs = cluster.time.monotonicMs() + ms; cluster.time.monotonicMs() < endMs;) {
        const counts = await cluster.run(Promise.all(KEYS.map((key) => cache.increment(`n:${key}`))))
        expect(new Set(counts)).toEqual(new Set([++rounds]))
        await cluster.time.advance(100)
      }
    },
    /** Opens a stream from the machine `stranger`, sends the frames, and returns how the node has answered. */
    async knock(address: string, dial: DialOptions, ...messages: Uint8Array[]) {
      const answers: (number | string)[] = []
      const stream = cluster.network.dialer(cluster.clientHost('stranger')).open(address, dial, {
        frame: (body) =>
          answers.push(
            body[0] === FrameType.error ? decodeError(new ByteReader(body, 1)).message : (body[0] ?? 0),
          ),
        drained: () => {},
        closed: (error) => error && answers.push(error.message),
      })
      for (const message of messages) stream.send(message)
      await cluster.time.advance(1000)
      return answers
    },
    request: (more: object = {}) =>
      encodeRelay({
        clusterId: first.core?.status().clusterId ?? '',
        nodeId: target.nodeId,
        token: 'right',
        ...more,
      }),
  }
}

function hello(token: string): Uint8Array {
  const client = { clusterId: '', clientName: 'raw', timeoutMs: 1000, token }
  return encodeHello({
    versionMin: PROTOCOL_VERSION_MIN,
    versionMax: PROTOCOL_VERSION_MAX,
    lane: 'operations',
    session: 'ab'.repeat(8),
    streamNumber: 1,
    ...client,
  })
}

function peerHello(lane: 'relay' | 'control', nodeId: string, incarnation: string): Uint8Array {
  const sender = {
    clusterName: 'test',
    clusterId: '',
    nodeId,
    incarnation,
    diskId: '',
    address: '10.0.0.9:1',
  }
  return encodePeerHello({
    versionMin: PROTOCOL_VERSION_MIN,
    versionMax: PROTOCOL_VERSION_MAX,
    ...sender,
    targetNodeId: '',
    targetIncarnation: '',
    streamNumber: 1,
    lane,
  })
}

describe('a client that cannot reach a healthy node', () => {
  it.for([
    ['app', 'node-2'],
    ['node-2', 'app'],
  ] as const)(
    'goes through a relay while frames from %s to %s are lost, and returns afterwards',
    async ([from, to]) => {
      const { cluster, count, relays } = await start()
      await count(300)
      cluster.network.cut(from, to)
      await count(3000)
      expect(relays()).toEqual([expect.stringMatching(/^node-[13]$/)])
      cluster.network.healAll()
      await count(10_000)
      expect(relays()).toEqual([''])
      expect(cluster.nodes.map(({ core }) => core?.status().sessions)).toEqual([1, 1, 1])
    },
  )

  it('reads and writes large values within the default timeout', async () => {
    const { cluster, cache, key, cut } = await start({ network: { slowShare: 0 } })
    await cluster.run(cache.set(key, LARGE))
    cut()
    expect(await cluster.run(cache.get(key))).toEqual(LARGE)
    await cluster.run(cache.set(key, LARGE))
  })

  it('turns to another relay if its relay is cut off, too', async () => {
    const { cluster, count, cut, relays, first, third } = await start()
    cut()
    await count(2000)
    const [relay, other] = relays()?.[0] === first.nodeId ? [first, third] : [third, first]
    cut(relay)
    await count(4000)
    await cluster.time.advance(1000)
    expect([relays(), relays(relay)]).toEqual([[other.nodeId], [other.nodeId]])
  })

  it.for([1, 2, 3, 4])(
    'avoids a relay that answers questions but takes no new connections (seed %i)',
    async (seed) => {
      const { cluster, count, third, relays } = await start({ seed })
      cluster.network.resolve = (from, address) =>
        from === 'app' && address !== third.address ? 'closed:1' : address
      cluster.network.reset('app', 'node-2')
      await count(2000)
      expect(relays()).toEqual([third.nodeId])
    },
  )

  it.for([1, 2, 3, 4])('switches in time although most nodes have fallen silent (seed %i)', async (seed) => {
    const { cluster, cache, cut, key, target } = await start({ nodes: 7, seed })
    await cluster.run(Promise.all(Array.from({ length: 200 }, (_, i) => cache.get(`w${i}`))))
    for (const node of cluster.nodes.slice(0, 5)) cut(node)
    const startMs = cluster.time.monotonicMs()
    await cluster.run(cache.set(key, 1))
    expect(target.core?.clients()).toMatchObject([{ relay: expect.stringMatching(/node-[67]/) }])
    expect(cluster.time.monotonicMs() - startMs).toBeLessThan(1100)
  })

  it('lets getOrSet wait for the cluster in a write-behind region, where it must not load by itself', async () => {
    const { cluster, cache } = await start({ regions: [{}, { name: 'rows', write: 'behind' }] })
    const release = cluster.network.hold(({ from }) => from === 'app')
    cluster.time.after(1400, release)
    expect(await cluster.run(cache.region('rows').getOrSet('k', () => 'loaded'))).toBe('loaded')
  })

  it('takes a node that is reachable again as its relay without waiting for the next regular try', async () => {
    const { cluster, count, cut, first, target, third, relays } = await start()
    cut(target)
    cut(third)
    await count(20_000)
    cluster.network.healAll()
    cut(first)
    cut(third)
    await count(2000)
    expect(relays(first)).toContain(target.nodeId)
  })

  it('returns from a relay although it first met the node at the address of another', async () => {
    const { cluster, count, cut, first, target, third, relays } = await start()
    const stale = new Map([
      [first.address, target.address],
      [target.address, third.address],
      [third.address, first.address],
    ])
    cluster.network.resolve = (from, address) => (from === 'app' ? stale.get(address) : address)
    for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
    await count(2000)
    cluster.network.resolve = (_, address) => address
    cut(first)
    cluster.network.reset('app', target.nodeId)
    await count(3000)
    cluster.network.healAll()
    await count(15_000)
    expect(cluster.nodes.flatMap((node) => relays(node))).toEqual(['', '', ''])
  })

  it('finds the only node that can relay', async () => {
    const { cluster, count, cut, relays, target } = await start({ nodes: 5 })
    const silent = () => Promise.reject(new CacheError('UNAVAILABLE', 'no stream'))
    for (const { core, nodeId } of cluster.nodes) {
      if (core === undefined || nodeId === 'node-4' || nodeId === target.nodeId) continue
      const call = core.control.calls.call.bind(core.control.calls)
      vi.spyOn(core.control.calls, 'call').mockImplementation((...args) =>
        args[1].name === 'reach' ? silent() : call(...args),
      )
    }
    cut()
    await count(3000)
    expect(relays()).toEqual(['node-4'])
  })

  it('tries again after the node has refused its token inside the tunnel for a while', async () => {
    let refusalsLeft = 0
    const identify = ({ relay }: Remote) => {
      if (relay !== undefined && refusalsLeft-- > 0)
        throw new CacheError('UNAUTHENTICATED', 'the key is unknown')
      return { name: 'shop', roles: ['admin'], proof: 'token' } as const
    }
    const { cluster, cache, key, count, cut } = await start(
      { authenticator: { identify } },
      { auth: { token: 'right' } },
    )
    refusalsLeft = 2
    cut()
    void cache.get(key).catch(() => {})
    await cluster.time.advance(8000)
    expect(refusalsLeft).toBeLessThan(0)
    await count(500)
  })

  it('keeps its lock, receives messages, and has its near cache invalidated', async () => {
    const { cluster, cache, key, cut, count } = await start({}, { nearCache: { mode: 'invalidate' } })
    const other = await cluster.connect({}, 'other')
    const received: unknown[] = []
    await cluster.run(
      Promise.all(KEYS.map((one) => cache.subscribe(one, (text) => void received.push(text)))),
    )
    for (const one of KEYS) void cache.withLock(one, () => new Promise(() => {}), { ttl: '5s' })
    await cluster.time.advance(500)
    cut()
    await count(12_000)
    await cluster.run(cache.set(key, 'old').then(() => cache.get(key)))
    await cluster.run(Promise.all([other.set(key, 'new'), ...KEYS.map((one) => other.publish(one, one))]))
    await cluster.time.advance(500)
    expect(await cluster.run(cache.get(key))).toBe('new')
    expect(new Set(received)).toEqual(new Set(KEYS))
    expect(await cluster.run(Promise.all(KEYS.map((one) => other.tryLock(one))))).toEqual(
      KEYS.map(() => undefined),
    )
  })

  it('warns once after a minute, names the address, and shows in the metrics', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    const { cluster, count, cut, target } = await start()
    const total = (name: string) =>
      cluster.nodes.reduce(
        (sum, { core }) => sum + (core?.metrics().find((one) => one.name === name)?.samples[0]?.value ?? 0),
        0,
      )
    cut()
    await count(2000)
    await cluster.time.advance(55_000)
    expect(warn).not.toHaveBeenCalled()
    await cluster.time.advance(45_000)
    expect(warn.mock.calls).toEqual([
      [expect.stringContaining(`node-2 at ${target.address}`), 'CacheWarning'],
    ])
    expect([total('ringcache_relayed_clients'), total('ringcache_relay_tunnels')]).toEqual([1, 1])
  })
})

describe('a node that returns at a new IP address', () => {
  it.for([4000, 13_000])(
    'serves although it and another such node have only old addresses of each other for %i ms',
    async (staleMs) => {
      const { cluster, count, first, target, third } = await start()
      const moved = new Map<string, number>()
      cluster.network.resolve = (from, address, ip) =>
        from !== 'app' && ip === undefined && (moved.get(address) ?? 0) > cluster.time.monotonicMs()
          ? undefined
          : address
      // A simulated node states its IP address only if it starts in a network that resolves names.
      await cluster.run(cluster.stopNode(first))
      cluster.startNode(first)
      await count(3000)
      for (const node of [third, target, first]) {
        await cluster.run(cluster.stopNode(node))
        moved.set(node.address, cluster.time.monotonicMs() + (node === target ? 17_000 + staleMs : 30_000))
        void cluster.startNode(node)
        await count(node === first ? 1500 : 17_000)
      }
      expect(first.core?.control.linkTo(target.nodeId).linked).toBe(true)
      await count(staleMs)
    },
  )

  it.for([
    ['node-1', 0],
    ['node-3', 0],
    ['node-3', 2000],
  ] as const)(
    'is dialled again after its name has led node-1 to %s, whose own name was silent for %i ms',
    async ([heir, silentMs]) => {
      const { cluster, first, target, third } = await start()
      const startMs = cluster.time.monotonicMs()
      cluster.network.resolve = (from, address) => {
        const ageMs = cluster.time.monotonicMs() - startMs
        if (from !== first.nodeId || ageMs > 10_000) return address
        if (address === third.address) return ageMs < silentMs ? undefined : address
        return heir === first.nodeId ? first.address : third.address
      }
      for (const { nodeId } of [target, third]) cluster.network.reset(first.nodeId, nodeId, 'control')
      await cluster.time.advance(12_000)
      const isLinked = ({ nodeId }: TestNode) => first.core?.control.linkTo(nodeId).linked
      expect([target, third].map(isLinked)).toEqual([true, true])
    },
  )

  it('is still dialled there after an attempt has timed out, as on a busy machine', async () => {
    const { cluster, first, target } = await start()
    await cluster.run(cluster.stopNode(target))
    let isSlow = false
    cluster.network.resolve = (_, address, ip) =>
      address === target.address && (ip === undefined || isSlow) ? undefined : address
    cluster.startNode(target)
    await cluster.time.advance(3000)
    isSlow = true
    cluster.network.reset(first.nodeId, target.nodeId, 'control')
    await cluster.time.advance(1500)
    isSlow = false
    await cluster.time.advance(10_000)
    expect(first.core?.control.linkTo(target.nodeId).linked).toBe(true)
  })

  it('is dialled there by its peers, while their DNS caches still hold the old address', async () => {
    const { cluster, count, target, relays } = await start()
    await cluster.run(cluster.stopNode(target))
    cluster.network.resolve = (from, address, ip) =>
      address === target.address && ip === undefined && from !== target.nodeId ? undefined : address
    void cluster.startNode(target)
    await count(5000)
    expect(target.core?.status().state).toBe('serving')
    expect(relays()).toEqual([expect.stringMatching(/^node-/)])
  })
})

describe('when new connections become slow, while the open ones stay fast', () => {
  it.for([1200, 2500, 5200])(
    'a client reconnects although tunnels take too long (%i ms for each connection)',
    async (openingMs) => {
      const { cluster, cache, target, key, relays } = await start({}, { timeout: '30s' })
      await cluster.run(cache.set(key, 1))
      cluster.network.openingMs = openingMs
      cluster.network.reset('app', target.nodeId)
      const reading = cache.get(key).catch(String)
      await cluster.time.advance(openingMs + 3000)
      expect(relays()).toEqual([''])
      expect(await cluster.run(reading)).toBe(1)
    },
  )

  it.for([1200, 2500])(
    'a relay waits longer for its target (%i ms for each connection)',
    async (openingMs) => {
      const { cluster, cache, key, cut, relays } = await start({}, { timeout: '30s' })
      await cluster.run(cache.set(key, 1))
      cluster.network.openingMs = openingMs
      cut()
      void cache.get(key).catch(String)
      // The client and the relay raise their limits in turn, one attempt at a time.
      const isRelayed = () => relays()?.some((relay) => relay !== '') === true
      await cluster.waitFor(() => isRelayed() && cache.status === 'connected', 60_000)
      expect(await cluster.run(cache.get(key))).toBe(1)
    },
  )
})

describe('after new connections to a node have failed for a while', () => {
  it('the timeouts of tunnels do not slow the reconnections of the nodes', async () => {
    const { cluster, cache, first, target, third, key } = await start()
    await cluster.run(cache.set(key, 1))
    cluster.network.resolve = (_from, address) => (address === target.address ? undefined : address)
    cluster.network.reset('app', target.nodeId)
    for (let i = 0; i < 120; i++) {
      void cache.get(key).catch(String)
      await cluster.time.advance(500)
    }
    cluster.network.resolve = undefined
    await cluster.time.advance(20_000)

    for (const { nodeId } of [first, third]) {
      cluster.network.cut(nodeId, target.nodeId)
      cluster.network.reset(nodeId, target.nodeId)
    }
    await cluster.time.advance(3300)
    cluster.network.healAll()
    await cluster.time.advance(2000)
    const isLinked = ({ core }: TestNode) => core?.control.linkTo(target.nodeId).linked
    expect([first, third].map(isLinked)).toEqual([true, true])
  })
})

describe('a node that is only slow', () => {
  it.for([600, 1200, 2500])('is reached again if it takes %i ms to authenticate a client', async (ms) => {
    let pause = async () => {}
    const identify = () => pause().then(() => ({ name: 'shop', roles: ['admin'], proof: 'token' as const }))
    const { cluster, cache, target, key, sent } = await start(
      { authenticator: { identify } },
      { auth: { token: 'right' }, timeout: '20s' },
    )
    await cluster.run(cache.set(key, 1))
    pause = () => new Promise((resolve) => cluster.time.after(ms, resolve))
    const hellosBefore = sent(FrameType.hello)
    cluster.network.reset('app', target.nodeId)
    expect(await cluster.run(cache.get(key))).toBe(1)
    expect(sent(FrameType.hello) - hellosBefore).toBeLessThan(20)
  })

  it.for([200, 450, 700, 900])(
    'gets no tunnel while its event loop stalls for %i ms at a time',
    async (stallMs) => {
      const { cluster, cache, target, key, sent } = await start({}, { timeout: '30s' })
      const calls = []
      for (let i = 0; i < 12; i++) {
        target.host.pause()
        calls.push(cache.get(key))
        if (i % 4 === 1) cluster.network.reset('app', target.nodeId)
        await cluster.time.advance(stallMs)
        target.host.resume()
        await cluster.time.advance(3)
      }
      await cluster.run(Promise.all(calls))
      expect(sent(FrameType.relay)).toBe(0)
    },
  )

  it('gets no tunnel while requests wait in its queue', async () => {
    const { cluster, cache, target, key, sent } = await start({}, { timeout: '30s' })
    const release = cluster.network.hold(({ to, type }) => to === target.nodeId && type === FrameType.request)
    const call = cache.get(key)
    await cluster.time.advance(4000)
    release()
    await cluster.run(call)
    expect([sent(FrameType.relay), sent(FrameType.locate)]).toEqual([0, 0])
  })

  it('gets no tunnel from a client that it refuses at its limit of streams', async () => {
    const eachNode = (nodeId: string) => (nodeId === 'node-2' ? { sessionsMax: 1 } : {})
    const { cluster, sent } = await start({ eachNode })
    await cluster.connect()
    await cluster.time.advance(5000)
    expect(sent(FrameType.locate)).toBeGreaterThan(0)
    expect(sent(FrameType.relay)).toBe(0)
  })
})

describe('a relay', () => {
  it('serves only authenticated callers, and leads only to members of its own cluster', async () => {
    const { first, knock, request } = await start(TOKENS, { auth: { token: 'right' } })
    const ask = (more: object) => knock(first.address, { service: 'cache' }, request(more))
    expect(await ask({})).toEqual([FrameType.tunnelOpen])
    expect(await ask({ token: 'wrong' })).toEqual(['the token is wrong'])
    for (const more of [{ nodeId: '10.0.0.2:7401' }, { nodeId: 'node-9' }, { clusterId: 'f'.repeat(32) }])
      expect(await ask(more)).toEqual(['node-1 relays only to running members of its own cluster'])
  })

  it('asks no other node on behalf of a caller that has not authenticated', async () => {
    const { first, knock, sent } = await start(TOKENS, { auth: { token: 'right' } })
    const locate = encodeLocate({
      question: 1,
      clusterId: first.core?.status().clusterId ?? '',
      nodeId: 'node-2',
    })
    const calls = sent(FrameType.call)
    expect(await knock(first.address, { service: 'cache' }, locate)).toEqual([FrameType.located])
    expect(sent(FrameType.call)).toBe(calls)
  })

  it('counts tunnels towards its limit of streams', async () => {
    const { first, knock, request } = await start({ node: { sessionsMax: 3 } })
    const answers = []
    for (let i = 0; i < 3; i++) answers.push(...(await knock(first.address, { service: 'cache' }, request())))
    expect(answers).toEqual([
      FrameType.tunnelOpen,
      FrameType.tunnelOpen,
      expect.stringMatching(/limits.streams/),
    ])
  })

  it('serves other clients while some do not read', async () => {
    const { cluster, cache, first, third, key, cut, count } = await start()
    await cluster.run(cache.set(key, LARGE.subarray(0, 900_000)))
    for (const host of ['app', 'frozen']) for (const node of [undefined, third]) cut(node, host)
    await count(2000)
    const frozen = []
    for (let i = 0; i < 5; i++)
      frozen.push(await cluster.connect({ nodes: [first.address], timeout: '30s' }, 'frozen'))
    await cluster.time.advance(2000)
    for (const one of frozen) void one.get(key).catch(() => {})
    await cluster.time.advance(0)
    cluster.clientHost('frozen').pause()
    await count(3000)
  })
})

describe('the target of a tunnel', () => {
  it("checks the caller's own token, and knows the caller's address", async () => {
    const { first, target, knock, request } = await start(TOKENS, { auth: { token: 'right' } })
    const dial = { service: 'cache', relay: { address: first.address, request: request() } } as const
    expect(await knock(target.address, dial, hello('wrong'))).toEqual(['the token is wrong'])
    expect(await knock(target.address, dial, hello('right'))).toEqual([FrameType.welcome])
    expect(target.core?.clients()).toContainEqual(
      expect.objectContaining({ address: 'stranger', relay: 'node-1' }),
    )
  })

  it('refuses streams between nodes and further tunnels inside the tunnel', async () => {
    const { first, target, knock, request } = await start()
    const relay = { address: first.address, request: request() }
    const asNode = peerHello('control', 'node-3', 'c'.repeat(16))
    expect(await knock(target.address, { service: 'cluster', relay }, asNode)).toEqual([
      'a tunnel carries no streams between nodes',
    ])
    expect(await knock(target.address, { service: 'cache', relay }, request({ nodeId: 'node-3' }))).toEqual([
      'a tunnel cannot be opened inside a tunnel',
    ])
  })

  it("believes a caller's address only from a member that proves the cluster secret", async () => {
    const secured = await start({ access: () => new PeerAccess({ secrets: ['s'.repeat(32)] }) })
    const stated = encodeTunnelCaller('10.9.9.9:1')
    const asMember = peerHello('relay', 'node-1', secured.first.core?.incarnation ?? '')
    expect(await secured.knock(secured.target.address, { service: 'cluster' }, asMember, stated)).toEqual([
      expect.stringMatching(/prove the cluster secret/),
    ])
    secured.cut()
    await secured.count(2000)
    const { target, knock } = await start()
    expect(
      await knock(
        target.address,
        { service: 'cluster' },
        peerHello('relay', 'node-1', 'f'.repeat(16)),
        stated,
      ),
    ).toEqual(['node-2 accepts tunnels only from members of its cluster'])
    expect(await knock(target.address, { service: 'cache' }, stated)).toEqual([
      expect.stringMatching(/not HELLO/),
    ])
  })
})
