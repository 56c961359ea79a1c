/** Tests `ringcache lock` against real nodes. */

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 8490
const LONGEST = 'x'.repeat(1024)
/** Keys with unusual characters, such as a terminal escape sequence, a line break and a right-to-left override. */
const ODD = ['a\u001b[2Jb', 'line\nbreak', 'tab\tquote"', 'rtl\u202etxt', ' space ', 'é漢😀']

interface Listed {
  readonly region: string
  readonly locks: readonly { readonly key: string; readonly fencingToken: string; readonly waiting: number }[]
}

let cluster: NodeCluster
let cache: Cache
let held: Lock[] = []

beforeAll(async () => {
  cluster = await startNodeCluster(PORT, 3, { regions: { default: {}, jobs: {} } })
  cache = await connect({ ...PATIENT, nodes: cluster.addresses, name: 'worker' })
})
afterAll(async () => {
  await cache.close()
  await cluster.close()
})
afterEach(async () => {
  await Promise.all(held.map((lock) => lock.release()))
  held = []
})

const ringcache = (...args: readonly string[]) => ask(cluster.addresses, 'lock', ...args)

async function take(key: string, from = cache): Promise<Lock> {
  const lock = await from.lock(key, { ttl: '30s' })
  held.push(lock)
  return lock
}

async function listed(...args: readonly string[]): Promise<Listed> {
  const { code, stdout, stderr } = await ringcache('list', ...args, '-o', 'json')
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
  return JSON.parse(stdout) as Listed
}

it('`lock list` shows the holder of each lock and the number of waiting callers', async () => {
  expect(await ringcache('list')).toEqual({ code: 0, stdout: 'no locks are held\n', stderr: '' })
  const lock = await take('report')
  await take('import', cache.region('jobs'))
  const next = cache.lock('report', { waitTimeout: '5m' })
  await expect.poll(async () => (await listed()).locks[0]?.waiting).toBe(1)
  expect(await listed()).toMatchObject({
    region: 'default',
    locks: [{ key: 'report', fencingToken: String(lock.fencingToken) }],
  })
  const { stdout } = await ringcache('list')
  expect(stdout).toMatch(
    new RegExp(
      `^KEY +TOKEN +ENDS IN +WAITING +HOLDER\\s+report +${lock.fencingToken} .* 1 +worker \\(127.0.0.1:\\d+\\)\\n$`,
    ),
  )
  expect((await listed('--region', 'jobs')).locks.map(({ key }) => key)).toEqual(['import'])
  await lock.release()
  held.push(await next)
})

it('`lock break` passes a lock to the next client, but only if --token matches the current holder', async () => {
  const lock = await take('report')
  const next = cache.lock('report', { waitTimeout: '5m' })
  const wrong = await ringcache('break', 'report', '--token', '1')
  expect(wrong).toMatchObject({ code: 3, stdout: '' })
  expect(wrong.stderr).toContain('the lock report in the region default is not held with the token 1')
  expect(await ringcache('break', 'report', '--token', String(lock.fencingToken))).toEqual({
    code: 0,
    stdout: 'report was released\n',
    stderr: '',
  })
  const second = await next
  held.push(second)
  expect(second.fencingToken).toBeGreaterThan(lock.fencingToken)
  await expect(lock.extend()).rejects.toMatchObject({ code: 'LOCK_LOST' })
  await second.release()
  const nobody = await ringcache('break', 'report')
  expect(nobody).toMatchObject({ code: 3, stdout: '' })
  expect(nobody.stderr).toContain('the lock report in the region default is not held\n')
  expect((await ringcache('break', 'report', '--token', 'x')).stderr).toContain('ringcache lock list')
})

it('the `lock` commands can list and break locks with unusual or very long keys', async () => {
  const keys = [...ODD, LONGEST]
  for (const key of keys) await take(key)
  const { stdout } = await ringcache('list')
  expect(stdout.trimEnd().split('\n')).toHaveLength(1 + keys.length)
  // biome-ignore lint/suspicious/noControlCharactersInRegex: control characters must not be printed
  expect(stdout).not.toMatch(/[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u202a-\u202e]/)
  expect((await listed()).locks.map(({ key }) => key).toSorted()).toEqual(keys.toSorted())
  for (const key of ['a\u001b[2Jb', LONGEST]) {
    const { code, stdout: said } = await ringcache('break', key)
    expect(code).toBe(0)
    // biome-ignore lint/suspicious/noControlCharactersInRegex: control characters must not be printed
    expect(said).toMatch(/^[^\u0000-\u001f]* was released\n$/)
  }
  expect((await listed()).locks).toHaveLength(keys.length - 2)
  const tooLong = await ringcache('break', `${LONGEST}x`)
  expect(tooLong.code).not.toBe(0)
  expect(tooLong.stderr).toContain('takes more than 1024 bytes')
})
