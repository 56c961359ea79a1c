import type { ChildProcess } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { ADMIN_METHODS } from '../../../src/security/admin-calls.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const PORT = 7897
const ADDRESS = `127.0.0.1:${PORT}`

function startNode(): Promise<CacheNode> {
  const folder = folderForTest()
  const config = {
    name: 'modules',
    nodes: [{ id: 'node1', address: ADDRESS, dataDir: 'none' }],
    backup: { storage: { type: 'directory', path: folder } },
  }
  return CacheNode.start({ config, nodeId: 'node1', log: silentLog })
}

it('a node stops its child processes if it cannot listen on its port', async () => {
  const other = createServer().listen(PORT, '127.0.0.1')
  onTestFinished(() => new Promise<void>((resolve) => other.close(() => resolve())))
  await once(other, 'listening')
  const children: ChildProcess[] = []
  const spawned = (message: unknown): void =>
    void children.push((message as { process: ChildProcess }).process)
  subscribe('child_process', spawned)
  onTestFinished(() => void unsubscribe('child_process', spawned))
  await expect(startNode()).rejects.toMatchObject({ code: 'CONFIGURATION' })
  // The backup module starts a worker process for its folder.
  expect(children).toHaveLength(1)
  await expect.poll(() => children[0]?.exitCode ?? children[0]?.signalCode).not.toBeNull()
})

it('the modules of a node implement every call of the admin API', async () => {
  await using node = await startNode()
  await node.whenServing(WAIT_MS_MAX)
  using observed = new ObservedNode(ADDRESS)
  for (const method of ADMIN_METHODS) {
    // Many methods reject an empty request, but only an unimplemented method fails with UNSUPPORTED.
    const outcome = await observed.admin[method]({} as never).then(
      () => 'done',
      (error: unknown) => toCacheError(error).code,
    )
    expect(outcome, method).toMatch(/^(done|INVALID_ARGUMENT|UNKNOWN_REGION)$/)
  }
})
