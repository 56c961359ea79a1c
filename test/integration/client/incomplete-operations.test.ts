/** Tests that long operations of the admin client reject if they end without doing all their work. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connectAdmin } from '../../../src/admin/index.ts'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 9877
const folder = folderForSuite()

async function start(port: number, settings: object = {}) {
  using setup = configure(port, 1, settings)
  const config = join(setup.folder, 'cluster.yaml')
  const node = await CacheNode.start({ config, nodeId: 'node1', log: silentLog })
  onTestFinished(() => node.close())
  const cache = await connect({ nodes: setup.addresses, compression: false, ...PATIENT })
  onTestFinished(() => cache.close())
  const admin = await connectAdmin({ nodes: setup.addresses, ...PATIENT })
  onTestFinished(() => admin.close())
  return { admin, cache }
}

it('a restore rejects if the cluster refuses an entry, and restores the other entries', async () => {
  const source = await start(PORT)
  await source.cache.mset({ small: 1, large: 'x'.repeat(100_000) })
  await source.admin.backups.create('both', { to: folder })
  const { admin, cache } = await start(PORT + 1, { limits: { value: '64kb' } })
  await expect(admin.backups.restore('both', { to: folder })).rejects.toMatchObject({
    code: 'INCOMPLETE',
    outcome: 'unknown',
    report: { written: 1, refused: 1 },
  })
  expect(await cache.keys()).toEqual(['small'])
})

it('running a job rejects if the job fails', async () => {
  const file = join(folder, 'not-a-folder')
  writeFileSync(file, '')
  const storage = { type: 'directory', path: join(file, 'backups') }
  const { admin } = await start(PORT + 2, { backup: { schedule: '0 3 1 1 *', storage } })
  await expect.poll(async () => (await admin.jobs.list()).jobs, { timeout: 30_000 }).toHaveLength(1)
  await expect(admin.jobs.run('backup')).rejects.toMatchObject({
    code: 'INCOMPLETE',
    report: { job: 'backup', outcome: 'failed' },
  })
})
