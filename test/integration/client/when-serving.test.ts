import { expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'

it('the timeout error of whenServing() says why the node cannot connect to a missing peer', async () => {
  const nodes = [
    { id: 'a', address: '127.0.0.1:22091', dataDir: 'none' },
    { id: 'b', address: '127.0.0.1:22092', dataDir: 'none' },
  ]
  await using node = await CacheNode.start({ config: { nodes }, nodeId: 'a', log: silentLog })
  await expect
    .poll(() => node.whenServing(1).catch((error: Error) => error.message))
    .toMatch(/it has no connection to b \(127\.0\.0\.1:22092: .*(ECONNREFUSED|refused)/)
})
