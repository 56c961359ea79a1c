/** Tests what a node reports to a process manager: the answers to health probes, and the result of the shutdown. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Client, credentials } from '@grpc/grpc-js'
import { service } from 'grpc-health-check'
import { expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const ADDRESS = '127.0.0.1:22010'
const HTTP = '127.0.0.1:22011'

function health(name: string): Promise<string | undefined> {
  const client = new Client(ADDRESS, credentials.createInsecure())
  const { path, requestSerialize, responseDeserialize } = service['Check'] as NonNullable<
    (typeof service)[string]
  >
  return new Promise((resolve) => {
    client.makeUnaryRequest(path, requestSerialize, responseDeserialize, { service: name }, (_, reply) => {
      client.close()
      resolve((reply as { status: string } | undefined)?.status)
    })
  })
}

it("when one of two nodes stops, the other node's probes report it as alive but not ready", async () => {
  const nodes = [
    { id: 'a', address: ADDRESS, http: HTTP, dataDir: 'none' },
    { id: 'b', address: '127.0.0.1:22012', dataDir: 'none' },
  ]
  const config = { nodes, replication: { partitions: 8 } }
  const warnings: string[] = []
  const log = { ...silentLog, warn: (message: string) => void warnings.push(message) }
  await using _a = await CacheNode.start({ config, nodeId: 'a', log })
  await using b = await CacheNode.start({ config, nodeId: 'b', log: silentLog })
  expect(warnings.join()).toContain('cannot survive the loss of either')
  await until(async () => (await health('')) === 'SERVING', 20)
  await until(async () => (await fetch(`http://${HTTP}/startupz`)).ok, 20)

  await b.close()
  await until(async () => (await health('')) === 'NOT_SERVING', 50)
  const ready = await fetch(`http://${HTTP}/readyz`)
  expect([ready.status, await ready.text()]).toEqual([503, expect.stringContaining('no majority')])
  expect((await fetch(`http://${HTTP}/healthz`)).status).toBe(200)
  expect(await health('ringcache.liveness')).toBe('SERVING')
})

it('the startup probe succeeds only once another node could be stopped, and from then on', async () => {
  const nodes = [
    { id: 'a', address: ADDRESS, http: HTTP, dataDir: folderForTest() },
    { id: 'b', address: '127.0.0.1:22012', dataDir: folderForTest() },
    { id: 'c', address: '127.0.0.1:22014', dataDir: folderForTest() },
  ]
  const config = { nodes, replication: { partitions: 8 } }
  const start = (nodeId: string) => CacheNode.start({ config, nodeId, log: silentLog })
  const probe = async (path: string) => (await fetch(`http://${HTTP}${path}`)).text()
  await using a = await start('a')
  expect(await probe('/startupz')).toContain('waiting for its cluster')
  await using _b = await start('b')
  await using c = await start('c')
  await expect.poll(() => probe('/startupz')).toBe('ok\n')
  await c.close()
  expect(await probe('/startupz')).toBe('ok\n')

  await a.close()
  await using _restarted = await start('a')
  await expect.poll(() => probe('/readyz')).toBe('ok\n')
  await expect.poll(() => probe('/startupz')).toContain('not safe yet')
  await using _returned = await start('c')
  await expect.poll(() => probe('/startupz')).toBe('ok\n')
})

it('closing a node fails with STORAGE_FAILED if its shutdown snapshot cannot be written', async () => {
  const dataDir = folderForTest()
  writeFileSync(join(dataDir, 'snapshots'), 'not a folder')
  const config = { nodes: [{ id: 'a', address: '127.0.0.1:22013', dataDir }], snapshots: {} }
  const node = await CacheNode.start({ config, nodeId: 'a', log: silentLog })
  await node.whenServing()
  await expect(node.close()).rejects.toMatchObject({
    code: 'STORAGE_FAILED',
    message: expect.stringContaining('the shutdown snapshot was not saved'),
  })
  expect(node.status().state).toBe('stopped')
})
