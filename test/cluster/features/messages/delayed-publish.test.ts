import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster } from '../../../../src/testing/test-cluster.ts'
import { runTasksAfterReads } from '../../../support/protocol/after-read.ts'

it('a client receives its own message before publish resolves, even if the primary had to wait for a lease', async () => {
  const cluster = await createTestCluster()
  onTestFinished(() => cluster.close())
  for (const { host } of cluster.nodes) runTasksAfterReads(host)
  const cache = await cluster.connect({ timeout: '10s' })
  const channels = [...'abcdefghijkl']
  const received = new Set<string>()
  for (const channel of channels)
    await cluster.run(cache.subscribe(channel, () => void received.add(channel)))
  for (const { host } of cluster.nodes.slice(1)) host.pause()
  await cluster.time.advance(900)
  const answers = channels.map((channel) => cache.publish(channel, 1).then(() => received.has(channel)))
  await cluster.time.advance(10)
  expect(received.size).toBe(0)
  for (const { host } of cluster.nodes) host.resume()
  expect(await cluster.run(Promise.all(answers))).toEqual(channels.map(() => true))
})
