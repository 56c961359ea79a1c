import { describe, expect, it } from 'vitest'
import { openClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import type { ProcessHold } from '../../../src/kernel/process-hold.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { makeBench } from '../../support/clients/client-on-loopback.ts'

/** A fake `ProcessHold` that counts the holds instead of keeping the process alive. */
class CountedHold implements ProcessHold {
  held = 0

  hold(): void {
    this.held++
  }

  release(): void {
    this.held--
  }
}

describe('a client without open sockets', () => {
  it('keeps the process alive only while a call is pending', async () => {
    const { time, network, cluster, run, failure } = makeBench({ nodes: 1 })
    const processHold = new CountedHold()
    const ports = { clock: time, scheduler: time, random: new SeededRandom(1), dialer: network.dialer() }
    const cache = await run(
      openClient({ ...ports, processHold }, resolveSettings({ nodes: cluster.addresses })),
    )
    expect(processHold.held).toBe(0)
    const node = cluster.node(0)

    node.behave = () => 'hold'
    const calls = [cache.get('a'), cache.set('b', 1), cache.mget(['a', 'b']), cache.get('large')]
    const errors = Promise.all(calls.map(failure))
    await time.advance(1_000)
    expect(processHold.held).toBe(1)
    await run(errors)
    await run(cache.close())
    expect(processHold.held).toBe(0)
  })

  it('keeps the process alive between the requests of a region-wide call such as `clear`', async () => {
    const { time, network, cluster, run } = makeBench({ nodes: 1, partitions: 64 })
    const processHold = new CountedHold()
    const ports = { clock: time, scheduler: time, random: new SeededRandom(1), dialer: network.dialer() }
    const cache = await run(
      openClient({ ...ports, processHold }, resolveSettings({ nodes: cluster.addresses })),
    )
    const node = cluster.node(0)
    // The node refuses the first request for each partition, so that `clear` spends time waiting for retries.
    let requests = 0
    node.behave = () => (requests++ % 32 < 16 ? 'NOT_READY' : undefined)
    let isOver = false
    const result = cache.clear().then(() => {
      isOver = true
    })
    await time.advance(0)
    let steps = 0
    while (!isOver && steps < 1_000) {
      expect(processHold.held).toBe(1)
      await time.advance(1)
      steps++
    }
    await run(result)
    expect(steps).toBeGreaterThan(3)
    expect(processHold.held).toBe(0)
  })

  it('keeps the process alive while a call waits for a retry', async () => {
    const { time, network, cluster, run } = makeBench({ nodes: 1 })
    const processHold = new CountedHold()
    const ports = { clock: time, scheduler: time, random: new SeededRandom(1), dialer: network.dialer() }
    const cache = await run(
      openClient({ ...ports, processHold }, resolveSettings({ nodes: cluster.addresses })),
    )
    const node = cluster.node(0)
    for (const call of [() => cache.get('k'), () => cache.set('large', Buffer.alloc(1_000_000))]) {
      node.behave = () => 'NOT_READY'
      const result = call()
      for (let ms = 0; ms < 1_000; ms++) {
        await time.advance(1)
        expect(processHold.held).toBe(1)
      }
      node.behave = undefined
      await run(result)
      expect(processHold.held).toBe(0)
    }
  })
})
