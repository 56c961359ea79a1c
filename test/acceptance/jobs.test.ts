/** Backups go to a folder here. test/services has the same with S3. */

import type { Cache } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { RealCluster } from './clusters.ts'

const cluster = new RealCluster(25760, 1).configure(`
replication: { partitions: 4 }
regions:
  drafts: {}
maintenance:
  schedule: '* * * * * *'
  tasks:
    - { type: cleanup, olderThan: 1s, regions: [drafts] }
    - { type: compact, threshold: 0.25 }
    - { type: rebalance, threshold: 0.1 }
backup:
  schedule: '* * * * * *'
  retention: 14d
  storage: { type: directory, path: backups }
`)
let cache: Cache
let admin: Admin

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect()
  admin = await cluster.admin()
  await cache.set('book:1', 'Emma')
  await cache.region('drafts').set('letter', 'Dear')
})
afterAll(() => cluster.close())

describe('on the schedule of cluster.yaml', () => {
  it('a cleanup removes the old entries of its regions', async () => {
    await expect.poll(() => cache.region('drafts').has('letter'), { interval: 200 }).toBe(false)
    expect(await cache.get('book:1')).toBe('Emma')
  })

  it.for(['compact', 'rebalance'])('the task %s runs', async (name) => {
    await expect
      .poll(async () => (await admin.jobs.history(name)).map(({ outcome }) => outcome))
      .toContain('done')
  })

  it('backups are made and retained, and bring back what was deleted', async () => {
    const complete = async () => (await admin.backups.list()).filter(({ state }) => state === 'complete')
    const before = (await complete()).length
    // The next one may have begun before the entry was written.
    await expect.poll(async () => (await complete()).length, { interval: 200 }).toBeGreaterThan(before + 1)
    const [newest] = await complete()
    await cache.delete('book:1')
    await admin.jobs.schedule('backup', { schedule: 'never' })
    await expect
      .poll(async () => (await admin.jobs.list()).runs.map(({ job }) => job))
      .not.toContain('backup')
    await admin.backups.restore(String(newest?.name))
    expect(await cache.get('book:1')).toBe('Emma')
  })
})
