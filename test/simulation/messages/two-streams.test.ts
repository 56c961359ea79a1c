/** Tests that the second stream to a node, which carries large values and messages, breaks no promise of the first. */

import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { LoadBalancer } from '../harness/load-balancer.ts'

const ENTRANCE = 'entrance:7401'
const SIZES = { small: 10, medium: 200_000, large: 1_100_000 }
const NOISE = randomBytes(SIZES.large)
const pairs = Object.keys(SIZES).flatMap((first) => Object.keys(SIZES).map((second) => [first, second]))

async function start() {
  const cluster = await createTestCluster({ network: { slowShare: 0 } })
  onTestFinished(() => cluster.close())
  await cluster.time.advance(1000)
  return cluster
}

it.for(pairs as (keyof typeof SIZES)[][])(
  'a %s message that has timed out does not arrive after a later %s one',
  async ([first = 'small', second = 'small']) => {
    const cluster = await start()
    const [publisher, subscriber] = [await cluster.connect({}, 'publisher'), await cluster.connect()]
    const heard: number[] = []
    await cluster.run(subscriber.subscribe<{ n: number }>('state', ({ n }) => heard.push(n)))
    const publish = (n: number, bytes: number, timeout: string) =>
      publisher.publish('state', { n, data: NOISE.subarray(0, bytes) }, { timeout })
    await cluster.run(publish(0, SIZES.large, '1s'))
    const slowLane = first === 'large' ? 'bulk' : 'operations'
    const release = cluster.network.hold(
      ({ from, lane, type }) => from === 'publisher' && lane === slowLane && type === FrameType.request,
    )
    await expect(cluster.run(publish(1, SIZES[first], '50ms'))).rejects.toMatchObject({
      code: 'OUTCOME_UNKNOWN',
    })
    const later = publish(2, SIZES[second], '5s')
    await cluster.time.advance(200)
    release()
    await cluster.run(later)
    await cluster.time.advance(500)
    expect(heard).toEqual([0, 1, 2])
  },
)

it.for(['answer', 'are silent'] as const)(
  'behind one address, large messages and values end no subscription, watch or near cache, if the advertised addresses %s',
  async (advertised) => {
    const cluster = await start()
    const balancer = new LoadBalancer(cluster, { chooses: 'in turn', noticeMs: 1000, redispatches: true })
    cluster.network.resolve = (host, address) => {
      if (address === ENTRANCE) return balancer.choose(host)
      return host === 'app' && advertised === 'are silent' ? undefined : address
    }
    const cache = await cluster.connect({ nodes: [ENTRANCE], nearCache: true }, 'app')
    const names = Array.from({ length: 12 }, (_, i) => `room:${i}`)
    const events: string[] = []
    const onMissed = () => events.push('missed')
    await cluster.time.advance(3000)
    await cluster.run(
      cache.subscribe({ pattern: 'room:*' }, (_, channel) => events.push(channel), { onMissed }),
    )
    const changes = await cluster.run(cache.watch({ pattern: 'room:*' }))
    void (async () => {
      for await (const change of changes) events.push(change.type)
    })()
    const copies = names.map((name) => `copy:${name}`)
    await cluster.run(cache.mset(copies.map((key) => [key, 1] as const)).then(() => cache.mget(copies)))
    const sessions = () =>
      cluster.nodes.flatMap(({ core }) => core?.clients().map(({ address }) => address) ?? [])
    const before = sessions()
    for (const name of names) {
      // An odd number of other connections keeps the balancer from hitting the right node by chance.
      balancer.choose('other')
      await cluster.run(cache.publish(name, NOISE))
      await cluster.run(cache.set(name, NOISE))
      expect(await cluster.run(cache.get(name))).toHaveLength(NOISE.length)
      await cluster.time.advance(100)
    }
    expect(events).toEqual(names.flatMap((name) => [name, 'set']))
    expect(copies.map((key) => cache.peek(key))).toEqual(copies.map(() => 1))
    expect(sessions()).toEqual(expect.arrayContaining(before))
  },
)

it.for([0, 1, 2].flatMap((first) => [0, 1, 2].map((second) => [first, second])))(
  'behind one address, all keys stay reachable if the streams reopen to nodes %i and %i, and the second is welcomed first',
  async (targets) => {
    const cluster = await start()
    let upcoming: number[] = []
    cluster.network.resolve = (_, address) =>
      address === ENTRANCE ? cluster.nodes[upcoming.shift() ?? 0]?.address : address
    const cache = await cluster.connect({ nodes: [ENTRANCE] }, 'app')
    const keys = Array.from({ length: 12 }, (_, i) => `key:${i}`)
    for (const key of keys) await cluster.run(cache.set(key, NOISE))
    await cluster.time.advance(2000)
    upcoming = [...targets]
    const release = cluster.network.hold(
      ({ to, lane, type }) => to === 'app' && lane === 'operations' && type === FrameType.welcome,
    )
    for (const lane of ['operations', 'bulk'] as const) {
      cluster.network.reset('app', 'node-1', lane)
      await cluster.time.advance(20)
    }
    expect(upcoming).toEqual([])
    release()
    await cluster.time.advance(2000)
    for (const key of keys) {
      await cluster.run(cache.set(key, 1))
      await cluster.run(cache.set(key, NOISE))
    }
    expect(await cluster.run(cache.keys('key:*'))).toHaveLength(keys.length)
  },
)
