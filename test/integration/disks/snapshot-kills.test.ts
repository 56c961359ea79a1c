import { resolve } from 'node:path'
import { expect, it } from 'vitest'
import { runKills } from '../../chaos/kills/kill-run.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

it('nodes killed at random moments of a snapshot list no damaged snapshot, and lose no more than documented', async () => {
  const folder = folderForTest()
  const build = resolve(import.meta.dirname, '../../..')
  const report = await runKills({ kills: 3, seed: 2, firstPort: 8500, folder, build, still: 300 })
  expect(report.problems).toEqual([])
  expect(report.kills).toBeGreaterThanOrEqual(3)
  expect(report.acknowledged).toBeGreaterThan(100)
  expect(report.audited).toBeGreaterThan(2)
})
