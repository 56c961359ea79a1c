/** Tests `ringcache backup export` and `import` against real nodes. */

import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { startCommand } from '../../harness/run-command.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 8160
const LARGE_BYTES = 16_000_000
const WORDS = 1_000_000
const folder = folderForSuite()

const settings = {
  regions: { default: {}, sessions: { ttl: '30m', size: '64mb' } },
  replication: { partitions: 32, backlog: '16mb' },
  // The limit is high because every node counts the memory of the whole process, which also runs the test.
  memory: { limit: '2gb' },
}

const ADDRESSES = [`127.0.0.1:${PORT}`]
const start = (...args: string[]) => startCommand(ADDRESSES, 'backup', ...args)
const runBackupCommand = (...args: string[]) => ask(ADDRESSES, 'backup', ...args)

/** Writes `count` entries, and throws if any write fails. */
async function fill(cache: Cache, count: number, make: (i: number) => unknown): Promise<void> {
  await cache.mset(Array.from({ length: count }, (_, i) => [`key:${i}`, make(i)] as const))
}

it('an export from one cluster can be imported into another cluster, including its regions', async () => {
  const file = join(folder, 'all.jsonl')
  {
    await using cluster = await startNodeCluster(PORT, 3, settings)
    await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
    await fill(cache, 2000, (i) => ({ i, at: new Date(i) }))
    await cache.set('large', Buffer.alloc(LARGE_BYTES, 7))
    await cache.set('noise', 'grüße '.repeat(WORDS))
    await cache.increment('visits', 12)
    await cache.region('sessions').set('s', new Map([[1, undefined]]), { tags: ['t'] })
    await using foreign = await connect({
      ...PATIENT,
      nodes: cluster.addresses,
      serializer: { encode: () => new Uint8Array([0xff, 0]), decode: (bytes) => [...bytes] },
    })
    await foreign.set('foreign', { any: 1 })
    const written = await runBackupCommand('export', '--file', file, '-o', 'json')
    expect(written).toMatchObject({ code: 0, stderr: '' })
    expect(JSON.parse(written.stdout)).toMatchObject({ regions: ['default', 'sessions'], entries: 2005 })
    expect(await runBackupCommand('export', '--file', file)).toMatchObject({
      code: 1,
      stderr: `${file} already exists; choose another name or use --replace\n`,
    })
    const some = await runBackupCommand('export', '--region', 'default', '--prefix', 'key:199')
    expect(some.stdout.trim().split('\n')).toHaveLength(11 + 2)
    expect(some.stderr).toMatch(/^11 entries of default written, /)
  }
  await using cluster = await startNodeCluster(PORT, 4, { ...settings, regions: { default: {} } })
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  const refused = await runBackupCommand('import', '--file', file)
  expect(refused.code).toBe(1)
  expect(refused.stderr).toContain(
    'there is no region "sessions"; the cluster has: default. Use --create-regions',
  )
  const read = await runBackupCommand(
    'import',
    '--file',
    file,
    '--create-regions',
    '--overwrite',
    '-o',
    'json',
  )
  expect(read).toMatchObject({ code: 0, stderr: '' })
  expect(JSON.parse(read.stdout)).toMatchObject({
    stored: 2005,
    createdRegions: ['sessions'],
    isCutOff: false,
  })
  expect(await cache.get('key:77')).toEqual({ i: 77, at: new Date(77) })
  expect(Buffer.alloc(LARGE_BYTES, 7).equals((await cache.get('large')) as Buffer)).toBe(true)
  expect((await cache.get('noise')) === 'grüße '.repeat(WORDS)).toBe(true)
  expect(await cache.increment('visits')).toBe(13)
  const session = await cache.region('sessions').getEntry('s')
  expect(session).toMatchObject({ value: new Map([[1, undefined]]), tags: ['t'] })
  expect(session?.ttlRemaining).toBeGreaterThan(60_000)
  await using foreign = await connect({
    ...PATIENT,
    nodes: cluster.addresses,
    serializer: { encode: () => new Uint8Array(), decode: (bytes) => [...bytes] },
  })
  expect(await foreign.get('foreign')).toEqual([0xff, 0])
})

it('export and import fail with a clear error on Ctrl-C, a full disk, a closed pipe or invalid lines', async () => {
  await using cluster = await startNodeCluster(PORT, 1, settings)
  await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  await fill(cache, 3000, () => 'x'.repeat(200))
  const file = join(folder, 'stopped.jsonl')
  const slow = start('export', '--file', file, '--rate', '50')
  await expect.poll(() => existsSync(`${file}.partial`)).toBe(true)
  slow.child.kill('SIGINT')
  const stopped = await slow.ended
  expect(stopped.code).toBe(3)
  expect(stopped.stderr).toMatch(/stopped after \d+ entries\n$/)
  expect(readdirSync(folder).filter((name) => name.startsWith('stopped'))).toEqual([])

  const full = await runBackupCommand('export', '--file', '/dev/full')
  expect(full.code).toBe(3)
  expect(full.stderr).toMatch(/\/dev\/full: .*no space left/)

  const piped = start('export')
  piped.child.stdout?.once('data', () => piped.child.stdout?.destroy())
  const unread = await piped.ended
  expect(unread.code).toBe(3)
  expect(unread.stderr).toMatch(
    /the export stopped because the reader closed the pipe\nthe export failed after \d+ entries\n$/,
  )

  const bad = join(folder, 'bad.jsonl')
  writeFileSync(bad, '{"key":"a","value":1}\n{"key":"b","value":{"$dat":1}}\n{"key":"c","value":1}\n')
  const refused = await runBackupCommand('import', '--file', bad)
  expect(refused.code).toBe(3)
  expect(refused.stderr).toContain(`${bad}:2: "$dat" is not a known type tag`)
  const skipped = await runBackupCommand('import', '--file', bad, '--skip-bad-lines', '-o', 'json')
  expect(skipped.code).toBe(0)
  expect(JSON.parse(skipped.stdout)).toMatchObject({ stored: 1, kept: 1, badLines: 1 })

  const waiting = start('import')
  waiting.child.stdin?.write('{"key":"from stdin","value":1}\n')
  await expect.poll(() => cache.get('from stdin')).toBe(1)
  waiting.child.kill('SIGINT')
  const interrupted = await waiting.ended
  expect(interrupted).toMatchObject({ code: 3, stderr: 'stopped\n' })
  expect(interrupted.stdout).toMatch(/^1 entry stored, in /)

  const whole = join(folder, 'whole.jsonl')
  expect((await runBackupCommand('export', '--file', whole)).code).toBe(0)
  writeFileSync(whole, readFileSync(whole, 'utf8').split('\n').slice(0, 10).join('\n'))
  const cut = await runBackupCommand('import', '--file', whole)
  expect(cut.code).toBe(3)
  expect(cut.stderr).toContain('the file is truncated and entries are missing')
  expect((await runBackupCommand('import', '--file', join(folder, 'none'))).code).toBe(1)
})
