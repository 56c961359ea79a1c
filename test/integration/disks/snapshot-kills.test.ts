import { resolve } from 'node:path'
import { expect, it } from 'vitest'
import { runKills } from '../../chaos/kills/kill-run.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

it('killing nodes during snapshots leaves no damaged snapshot, and loses no more writes than documented', async () => {
  const folder = folderForTest()
  const build = resolve(import.meta.dirname, '../../..')
  const report = await runKills({ kills: 3, seed: 2, firstPort: 8500, folder, build, still: 300 })
  expect(report.problems).toEqual([])
  expect(report.kills).toBeGreaterThanOrEqual(3)
  expect(report.acknowledged).toBeGreaterThan(100)
  expect(report.audited).toBeGreaterThan(2)
})
