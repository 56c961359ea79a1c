/**
 * Tests the scheduled backup job. A backup is named after its scheduled time, so that a node that takes over the job
 * can resume the same backup. After the backup, the retention rules remove old backups.
 */

import { describe, expect, it } from 'vitest'
import type { BackupManifest } from '../../../../src/backup/backup-manifest.ts'
import type { BackupProgress, RunOptions } from '../../../../src/backup/cluster-backups.ts'
import type { JobContext } from '../../../../src/jobs/job-kind.ts'
import { CacheError } from '../../../../src/kernel/errors.ts'
import { backupJob } from '../../../../src/node/backup/backup-job.ts'

type Backups = Parameters<typeof backupJob>[0]

const AT_MS = Date.parse('2026-11-20T00:00:00Z')

class Recorded implements Backups {
  readonly calls: unknown[][] = []
  fails: CacheError | undefined

  async create(spec: object, options?: RunOptions<BackupProgress>): Promise<BackupManifest> {
    this.calls.push(['create', spec])
    options?.onProgress?.({ partitionsDone: 3, partitions: 8, entries: 70 } as BackupProgress)
    if (this.fails !== undefined) throw this.fails
    return {} as BackupManifest
  }

  async prune(place: string, rules: object): Promise<readonly string[]> {
    this.calls.push(['prune', place, rules])
    return ['backup-20261113T000000Z']
  }
}

function run(backups: Backups, spec: object, more: Partial<JobContext> = {}): Promise<string> {
  return backupJob(backups, 1000).run({
    run: { job: 'backup', atMs: AT_MS, isManual: false, kind: 'backup', attempt: 1 },
    spec: spec as JobContext['spec'],
    isDryRun: false,
    signal: new AbortController().signal,
    check: () => {},
    report: () => {},
    ...more,
  })
}

describe('a scheduled backup', () => {
  it('is named after its scheduled time, so that another node can resume it', async () => {
    const backups = new Recorded()
    expect(await run(backups, { keep: 3, retentionMs: 5000 })).toBe(
      'backup-20261120T000000Z: 70 entries; removed backup-20261113T000000Z',
    )
    expect(backups.calls).toEqual([
      ['create', { name: 'backup-20261120T000000Z', place: '', bytesPerSecond: 1000, resume: true }],
      ['prune', '', { prefix: 'backup-', keep: 3, keepForMs: 5000 }],
    ])
  })

  it('removes old backups only after this node has completed a backup with a retention rule', async () => {
    const backups = new Recorded()
    await run(backups, {})
    expect(backups.calls).toHaveLength(1)
    backups.fails = new CacheError('UNAVAILABLE', 'the bucket does not answer')
    await expect(run(backups, { keep: 1 })).rejects.toThrow('does not answer')
    backups.fails = undefined
    let checks = 0
    const check = (): void => {
      if (++checks === 2) throw new CacheError('ABORTED', 'it goes on elsewhere')
    }
    await expect(run(backups, { keep: 1 }, { check })).rejects.toThrow('elsewhere')
    expect(backups.calls.filter(([what]) => what === 'prune')).toEqual([])
  })

  it('only reports what it would do in a dry run', async () => {
    const backups = new Recorded()
    const said = await run(backups, { keep: 3, retentionMs: 7 * 86_400_000 }, { isDryRun: true })
    expect(said).toBe(
      'would make the backup backup-20261120T000000Z and keep the newest 3 and those younger than 168 h',
    )
    expect(backups.calls).toEqual([])
  })

  it('refuses invalid retention rules', async () => {
    await expect(run(new Recorded(), { keep: 0 })).rejects.toThrow('keep and retention')
  })
})
