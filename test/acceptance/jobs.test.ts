/** Tests scheduled jobs, with backups that go to a local folder. Backups to S3 are tested in test/services. */

import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Cache } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { numbered, RealCluster } from './clusters.ts'

const DAY_MS = 86_400_000
const cluster = new RealCluster(25760, 1).configure(`
replication: { partitions: 4 }
regions:
  drafts: {}
maintenance:
  schedule: '* * * * * *'
  tasks:
    - { type: cleanup, olderThan: 1s, regions: [drafts] }
    - { type: compact, threshold: 0.1 }
backup:
  schedule: '* * * * * *'
  retention: 14d
  storage: { type: directory, path: backups }
`)
let cache: Cache
let admin: Admin
let writtenMs: number

/** Returns the completed backups, newest first. */
const backups = async () => (await admin.backups.list()).filter(({ state }) => state === 'complete')
const untilEnded = (name: string) =>
  expect.poll(async () => (await admin.jobs.list()).runs.map(({ job }) => job)).not.toContain(name)

async function unschedule(name: string): Promise<void> {
  await admin.jobs.schedule(name, { schedule: 'never' })
  await untilEnded(name)
}

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect({ compression: false })
  admin = await cluster.admin()
  await cache.set('book:1', 'Emma')
  writtenMs = Date.now()
  await cache.region('drafts').set('letter', 'Dear')
})
afterAll(() => cluster.close())

describe('with jobs scheduled in cluster.yaml', () => {
  it('the cleanup job removes old entries only from the configured regions', async () => {
    await expect.poll(() => cache.region('drafts').has('letter'), { interval: 200 }).toBe(false)
    expect(await cache.get('book:1')).toBe('Emma')
  })

  it('backups are created, and restoring a backup brings back a deleted entry', async () => {
    await expect
      .poll(async () => (await backups())[0]?.startedMs, { interval: 100 })
      .toBeGreaterThan(writtenMs)
    await unschedule('backup')
    await cache.delete('book:1')
    await admin.backups.restore(String((await backups())[0]?.name))
    expect(await cache.get('book:1')).toBe('Emma')
  })

  it('the compaction job frees the memory of deleted entries, and keeps the remaining entries', async () => {
    // Keep the data small, because a node compacts larger amounts of deleted data even without the job.
    const [keys, value] = [numbered('page', 1500), 'x'.repeat(4000)]
    const [deleted, kept] = [keys.filter((_, i) => i % 2 === 0), keys.filter((_, i) => i % 2 === 1)]
    const engineBytes = async () =>
      (await admin.getMetricFamilies()).families
        .find(({ name }) => name === 'ringcache_memory_bytes')
        ?.samples.find(({ labels }) => labels['purpose'] === 'engine')?.value
    await cache.mset(keys.map((key) => [key, value] as const))
    const before = Number(await engineBytes())
    await cache.mdelete(deleted)
    await expect.poll(engineBytes, { interval: 100 }).toBeLessThan(before)
    expect(await cache.mget(kept)).toEqual(kept.map(() => value))
    await cache.mdelete(kept)
  })
})

describe('a backup', () => {
  it('is deleted when its retention period has passed, and not earlier', async () => {
    for (const name of ['backup', 'cleanup', 'compact']) await unschedule(name)
    const now = Date.now
    const clock = vi.spyOn(Date, 'now')
    onTestFinished(() => clock.mockRestore())
    const namesAfterBackupOn = async (day: number) => {
      clock.mockImplementation(() => now() + day * DAY_MS)
      await admin.jobs.start('backup')
      await untilEnded('backup')
      return (await backups()).map(({ name }) => name)
    }
    const first = (await backups()).map(({ name }) => name)
    const [second, ...retained] = await namesAfterBackupOn(13)
    expect(retained).toEqual(first)
    const [third, ...left] = await namesAfterBackupOn(15)
    expect(left).toEqual([second])
    expect(
      readdirSync(join(cluster.folder, 'backups'))
        .filter((name) => name.startsWith('backup'))
        .sort(),
    ).toEqual([second, third])
  })
})
