import { expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { callMethod } from '../../support/generators/wrong-arguments.ts'

const nodes = [
  { id: 'a', address: '127.0.0.1:22091', dataDir: 'none' },
  { id: 'b', address: '127.0.0.1:22092', dataDir: 'none' },
]

it('the timeout error of whenServing() says why the node cannot connect to a missing peer', async () => {
  await using node = await CacheNode.start({ config: { nodes }, nodeId: 'a', log: silentLog })
  await expect
    .poll(() => node.whenServing(1).catch((error: Error) => error.message))
    .toMatch(/it has no connection to b \(127\.0\.0\.1:22092: .*(ECONNREFUSED|refused)/)
})

it('whenServing() accepts a time limit with a unit, and close() accepts the name of a signal', async () => {
  await using node = await CacheNode.start({ config: { nodes }, nodeId: 'a', log: silentLog })
  const waiting = Promise.allSettled([callMethod(node, 'whenServing', ['1ms'])])
  await expect(callMethod(node, 'close', ['soon'])).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  await callMethod(node, 'close', ['SIGTERM'])
  expect(await waiting).toMatchObject([{ reason: { message: expect.stringContaining('after 1 ms') } }])
})
