import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it, vi } from 'vitest'
import { type Cell, run } from '../../pages.ts'
import { findAvailable } from '../../peers/availability.ts'

const folder = mkdtempSync(join(tmpdir(), 'ringcache-bench-test-'))
const { skipped } = await findAvailable(['ioredis-single'], false)
const hasRedis = skipped['ioredis-single']?.startsWith('redis-server') !== true
vi.spyOn(console, 'log').mockReturnValue()
const errors = vi.spyOn(console, 'error').mockReturnValue()

afterAll(() => rmSync(folder, { recursive: true }))

describe('bench pages', () => {
  it.skipIf(!hasRedis)('measures set and get on both ringcache and ioredis', async () => {
    const file = join(folder, 'pages.json')
    const size = ['--value', 'page', '--seconds', '0.05', '--warmup', '0']
    expect(await run([...size, '--json', file])).toBe(0)
    const cells = JSON.parse(readFileSync(file, 'utf8')) as Cell[]
    expect(cells.map(({ call, subject }) => `${call} ${subject}`)).toEqual([
      ...['set ringcache', 'set ioredis', 'get ringcache', 'get ioredis'],
    ])
    const [own, peer] = cells as [Cell, Cell]
    expect(own.ratio).toBeCloseTo(own.callsPerSecond / peer.callsPerSecond)
  })

  it('rejects an unknown --value and lists the valid choices', async () => {
    expect(await run(['--value', '1m'])).toBe(2)
    expect(String(errors.mock.calls[0]?.[0])).toMatch(/choose of 2k, 19k, 380k, page/)
  })
})
