import { Cron } from 'croner'
import { expect, it, onTestFinished, vi } from 'vitest'
import { JobsAdmin } from '../../../../src/node/admin/jobs-admin.ts'
import type { NodeJobs } from '../../../../src/node/jobs/node-jobs.ts'

const HOUR_MS = 3_600_000

it('polling the jobs evaluates a schedule again only when its next run may have changed', async () => {
  const evaluations = vi.spyOn(Cron.prototype, 'nextRun')
  onTestFinished(() => evaluations.mockRestore())
  const hourly = { name: 'cleanup', schedule: '0 * * * *', timeZone: 'UTC', accountedMs: 0 }
  const record = { jobs: [hourly], runs: [] }
  let nowMs = 0
  const admin = new JobsAdmin({ record } as unknown as NodeJobs, {
    wallMs: () => nowMs,
    monotonicMs: () => 0,
  })
  const nextHourAt = async (hour: number) => {
    nowMs = hour * HOUR_MS
    return ((await admin.listJobs()).jobs[0]?.nextMs ?? 0) / HOUR_MS
  }

  expect(await nextHourAt(10.25)).toBe(11)
  evaluations.mockClear()
  expect(await nextHourAt(10.75)).toBe(11)
  expect(evaluations).not.toHaveBeenCalled()

  expect(await nextHourAt(11)).toBe(12)
  // The clock is set back.
  expect(await nextHourAt(9.5)).toBe(10)
  record.jobs = [{ ...hourly, schedule: '0 20 * * *' }]
  expect(await nextHourAt(9.5)).toBe(20)
})
