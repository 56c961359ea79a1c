import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import { run } from '../../latency.ts'

const folder = mkdtempSync(join(tmpdir(), 'ringcache-latency-test-'))
afterAll(() => rmSync(folder, { recursive: true }))

it('bench latency measures calls beside long work, and draws them', async () => {
  const log = vi.spyOn(console, 'log').mockReturnValue()
  const chart = join(folder, 'latency.svg')
  expect(await run(['--entries', '5000', '--work', 'scan,backup', '--chart', chart])).toBe(0)
  expect(log.mock.calls.join().match(/ringcache +\d/g)).toHaveLength(2)
  expect(readFileSync(chart, 'utf8')).toContain('backup')
})
