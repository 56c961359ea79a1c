/** Runs `npm run bench -- shop` for one minute. No assertion depends on the speed of the machine. */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import type { PeerResult } from '../../shop/peer-run.ts'
import type { RingcacheResult } from '../../shop/ringcache-run.ts'
import { run } from '../../shop.ts'

const TIMEOUT_MS = 15 * 60_000

const folder = mkdtempSync(join(tmpdir(), 'ringcache-shop-test-'))
const hasRedis = spawnSync('redis-server', ['--version']).error === undefined

afterAll(() => rmSync(folder, { recursive: true }))

it('shop customers notice no fault while the nodes of a full cache crash, restart and join', {
  timeout: TIMEOUT_MS,
}, async () => {
  const file = join(folder, 'results.json')
  const size = ['--minutes', '1', '--memory', '256', '--port-base', '24120']
  expect(await run([...size, '--json', file, ...(hasRedis ? ['--peer-copies', '3'] : ['--no-peer'])])).toBe(0)
  const { ringcache, peers } = JSON.parse(readFileSync(file, 'utf8')) as {
    ringcache: RingcacheResult
    peers: PeerResult[]
  }
  expect(ringcache.events).toHaveLength(3)
  // These bounds are much looser than the benchmark's goals, which apply to a long run on nodes of the default size.
  expect(ringcache.whole.hitRatio).toBeGreaterThan(ringcache.idealHitRatio / 2)
  expect(Math.max(...ringcache.samples.flatMap(({ residentBytes }) => residentBytes))).toBeLessThan(
    2 * 2 ** 28,
  )
  if (hasRedis) expect(peers).toMatchObject([{ copies: 3, faults: { error: 0 } }])
})

it.each([
  [['--minutes', '0'], '--minutes 0: give a number from'],
  [['--memory', '1gb'], '--memory 1gb: give a number from'],
  [['--peer-copies', '2'], '--peer-copies 2: give 1 or 3'],
  [['--traces', folder], 'give a folder that has web12.keys.gz'],
])('the arguments %j are rejected with a message that states the allowed values', async (args, advice) => {
  using errors = vi.spyOn(console, 'error').mockReturnValue()
  expect(await run(args)).toBe(2)
  expect(errors).toHaveBeenCalledWith(expect.stringContaining(advice))
})
