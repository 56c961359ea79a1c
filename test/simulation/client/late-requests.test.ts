/** Tests requests that reach their node after the client has given up their connection, and has met the node again. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/index.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { primaryOf } from '../../harness/primary-of.ts'

const BALANCER = 'balancer:7401'
const LATE_MS = 4000
const SOON = { timeout: 100 }
const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)

const LATE_CALLS: Record<string, (cache: Cache, key: string) => Promise<unknown>> = {
  'a set that timed out': (cache, key) => cache.set(key, 'old', SOON),
  'a large set that timed out': (cache, key) => cache.set(key, 'x'.repeat(70_000), SOON),
  'a clear that timed out': (cache) => cache.clear(SOON),
  'an invalidation that timed out': (cache) => cache.invalidateTags('t', SOON),
  'a delete whose retry found nothing': (cache, key) => cache.delete(key),
  'a request for a lock': (cache, key) => cache.lock(key, SOON),
  'a message': (cache, key) => cache.publish(key, 'old', SOON),
}

describe.each(['its own address', 'a tunnel', 'the load balancer'] as const)(
  'if the client meets a node again at %s',
  (next) => {
    it.for(Object.entries(LATE_CALLS))('%s has no effect after later calls', async ([, lateCall]) => {
      const cluster = await createTestCluster({ network: { slowShare: 0, bufferBytes: 2 ** 20 } })
      onTestFinished(() => cluster.close())
      const { network, time } = cluster
      const [node, other] = cluster.nodes as [TestNode, TestNode]
      let hasBroken = false
      network.resolve = (host, address) => {
        if (address === BALANCER) return (hasBroken === (next === 'the load balancer') ? node : other).address
        return host === 'app' && hasBroken && address === node.address && next !== 'its own address'
          ? undefined
          : address
      }
      const cache = await cluster.connect({ nodes: [BALANCER], compression: false })
      const witness = await cluster.connect({}, 'witness')
      const key = KEYS.find((one) => primaryOf(cache, one) === node.nodeId) as string
      const messages: unknown[] = []
      await cluster.run(witness.subscribe(key, (message) => void messages.push(message)))
      await cluster.run(cache.mget(KEYS))

      let heldFrames = 0
      const release = network.hold(({ from, to }) => from === 'app' && to === node.nodeId && ++heldFrames > 0)
      const late = lateCall(cache, key).catch(() => {})
      await time.advance(200)
      expect(heldFrames).toBeGreaterThan(0)
      hasBroken = true
      network.lingerMs = () => LATE_MS
      network.reset('app', node.nodeId)
      network.lingerMs = undefined
      if (next === 'the load balancer') network.reset('app', other.nodeId)
      release()
      await cluster.run(late)
      await cluster.run(cache.set(key, 'new', { tags: ['t'] }))
      await cluster.run(cache.publish(key, 'new'))

      await time.advance(LATE_MS + 500)
      expect(await cluster.run(witness.get(key))).toBe('new')
      expect(messages).toEqual(['new'])
      await cluster.run(witness.lock(key, SOON))
    })
  },
)

it.for(['its own address', 'a tunnel'] as const)(
  'writes succeed at %s although the node still holds a later stream whose welcome was lost',
  async (next) => {
    const cluster = await createTestCluster({ network: { slowShare: 0 } })
    onTestFinished(() => cluster.close())
    const { network } = cluster
    const [node, other] = cluster.nodes as [TestNode, TestNode]
    let chosen = node
    network.resolve = (host, address) => {
      if (address === BALANCER) return chosen.address
      return host === 'app' && address === node.address && next === 'a tunnel' ? undefined : address
    }
    const cache = await cluster.connect({ nodes: [BALANCER] })
    const key = KEYS.find((one) => primaryOf(cache, one) === node.nodeId) as string
    await cluster.run(cache.mget(KEYS))

    let welcomes = 0
    const release = network.hold(({ from, to, type }) => {
      if (from !== node.nodeId || to !== 'app') return false
      if (type === FrameType.welcome) welcomes++
      return true
    })
    await cluster.run(cache.set(key, 'old', SOON).catch(() => {}))
    network.reset('app', node.nodeId)
    await cluster.waitFor(() => welcomes > 0)
    chosen = other
    network.lingerMs = () => 60_000
    network.reset('app', node.nodeId)
    network.lingerMs = undefined
    release()

    await cluster.run(cache.set(key, 'new'))
    expect(await cluster.run(cache.get(key))).toBe('new')
  },
)
