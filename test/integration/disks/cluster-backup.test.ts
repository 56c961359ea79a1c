/** Backs up a cluster of real processes with the `backup` commands, and restores the backup into another cluster. */

import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { BackupManifest } from '../../../src/backup/backup-manifest.ts'
import type { BackupListing } from '../../../src/backup/cluster-backups.ts'
import type { RestoreReport } from '../../../src/backup/restore-run.ts'
import type { Verification } from '../../../src/backup/verify-run.ts'
import { connect } from '../../../src/client/connect.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { startCommand } from '../../harness/run-command.ts'
import { expectVaried, REGIONS, writeVaried } from '../../support/backup/varied-data.ts'
import { untilBalanced } from '../../support/clusters/balance.ts'
import { ask, resultOf } from '../../support/processes/commands.ts'
import { PATIENT, PATIENT_REPLICATION, until } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'

const PORT = 9400
const FAST = {
  memory: { limit: '256mb' },
  replication: { ...PATIENT_REPLICATION, partitions: 24, backlog: '32mb' },
}

const folder = folderForSuite()

it('a backup of three nodes is restored into a cluster with different numbers of nodes and partitions', async () => {
  const to = ['--to', join(folder, 'first')]
  await using three = await startNodeProcesses(PORT, 3, { ...FAST, regions: REGIONS })
  await using from = await connect({ ...PATIENT, nodes: three.addresses })
  const known = await writeVaried(from, sized(100, 1000))
  // Wait until the primaries are spread over all nodes, because only primaries write parts of the backup. A node that
  // stalls later can still lose its primaries, so the test does not expect a part from every node.
  await untilBalanced(three.addresses)
  // Keep writing while the backup is created.
  let isStopped = false
  const load = (async () => {
    for (let i = 0; !isStopped; i++) {
      await from.set(`busy:${i % 300}`, i)
      await sleep(10)
    }
  })()
  /**
   * Creates a backup that contains an entry with a short time to live. If the entry expires before the backup is
   * finished, starts over with a longer time to live.
   */
  const create = async (ttl: number): Promise<BackupManifest> => {
    await from.set('gone', 'soon', { ttl })
    const manifest = await resultOf<BackupManifest>(three.addresses, 'backup', 'create', 'monday', ...to)
    if (await from.has('gone')) return manifest
    await resultOf(three.addresses, 'backup', 'delete', 'monday', ...to)
    return create(3 * ttl)
  }
  const made = await create(5000)
  isStopped = true
  await load
  expect(made.nodes).not.toEqual([])
  expect(['node1', 'node2', 'node3']).toEqual(expect.arrayContaining([...made.nodes]))
  expect(made.entries).toBeGreaterThanOrEqual(known.length)
  // The other nodes can list, show and verify the backup too.
  const others = three.addresses.slice(1)
  const [listed] = await resultOf<BackupListing[]>(others, 'backup', 'list', ...to)
  expect(listed).toMatchObject({ name: 'monday', state: 'complete', entries: made.entries })
  expect(await resultOf(others, 'backup', 'show', 'monday', ...to)).toEqual(made)
  const verified = await resultOf<Verification>(others, 'backup', 'verify', 'monday', ...to)
  expect(verified).toMatchObject({ isGood: true, partitions: 24, entries: made.entries })
  await expect(resultOf(others, 'backup', 'create', 'monday', ...to)).rejects.toThrow('already')

  const more = {
    ...FAST,
    replication: { ...FAST.replication, partitions: 40 },
    regions: { sessions: { ttl: '2h' } },
  }
  await using target = await startNodeProcesses(PORT + 10, sized(1, 5), more)
  await using into = await connect({ ...PATIENT, nodes: target.addresses })
  await expect.poll(() => from.has('gone')).toBe(false)
  const planned = await resultOf<RestoreReport>(
    target.addresses,
    'backup',
    'restore',
    'monday',
    '--dry-run',
    ...to,
  )
  const report = await resultOf<RestoreReport>(target.addresses, 'backup', 'restore', 'monday', ...to)
  expect(planned).toMatchObject({ written: report.written, kept: 0, expired: report.expired })
  expect(report.written + report.expired).toBe(made.entries)
  expect(report.expired).toBeGreaterThanOrEqual(1)
  expect(report.differences.join('\n')).toContain(
    'region sessions: ttlMs is 7200000 here, 3600000 in the backup',
  )
  expect(report.regions.find(({ name }) => name === 'products')).toMatchObject({ created: true })
  // Compare with a tolerance, because a restored entry's expiry shifts by the time that the entry spent in transit.
  await expectVaried(into, known, sized(PATIENT.timeout, 3000))
  expect(await into.has('gone')).toBe(false)
  // A restored counter can still be incremented.
  expect(await into.increment('count:3', 1)).toBe(9)
  // A second restore must not overwrite the newer writes in the target cluster.
  const again = await resultOf<RestoreReport>(target.addresses, 'backup', 'restore', 'monday', ...to)
  expect(again).toMatchObject({ written: 0 })
  expect(await into.get('count:3')).toBe(9)

  await resultOf(target.addresses, 'backup', 'delete', 'monday', ...to)
  expect(await resultOf(target.addresses, 'backup', 'list', ...to)).toEqual([])
})

it.runIf(isFull)('a restore writes only the entries that its options select', async () => {
  const to = ['--to', join(folder, 'second')]
  await using nodes = await startNodeProcesses(PORT + 20, 1, { ...FAST, regions: { other: {} } })
  const { addresses } = nodes
  await using cache = await connect({ ...PATIENT, nodes: addresses })
  const other = cache.region('other')
  // The probes of the start live for a second, and a restore would count them.
  await cache.clear()
  for (const region of [cache, other])
    for (let n = 0; n < 50; n++) await region.set(`${n % 2 === 0 ? 'a' : 'b'}:${n}`, `old ${n}`)
  await resultOf(addresses, 'backup', 'create', 'x', ...to)
  await cache.set('a:0', 'new')
  await cache.delete('a:2')
  await cache.delete('b:3')
  await other.clear()
  const restore = (...args: string[]): Promise<RestoreReport> =>
    resultOf<RestoreReport>(addresses, 'backup', 'restore', 'x', ...args, ...to)

  expect(await restore('--region', 'default', '--prefix', 'a:')).toMatchObject({ written: 1, kept: 24 })
  expect([await cache.get('a:0'), await cache.get('a:2'), await cache.has('b:3')]).toEqual([
    'new',
    'old 2',
    false,
  ])
  expect(await other.has('a:4')).toBe(false)
  // With `--if-newer`, an entry that was written after the backup is kept.
  expect(await restore('--if-newer', '--region', 'default')).toMatchObject({ written: 1, kept: 49 })
  expect(await cache.get('a:0')).toBe('new')
  expect(await restore('--overwrite', '--region', 'default', '--dry-run')).toMatchObject({ written: 50 })
  expect(await cache.get('a:0')).toBe('new')
  expect(await restore('--overwrite')).toMatchObject({ written: 100 })
  expect([await cache.get('a:0'), await other.get('b:7')]).toEqual(['old 0', 'old 7'])
  await expect(restore('--region', 'nowhere')).rejects.toThrow('the backup has no region nowhere')

  // Damage the backup by flipping one bit in a part file.
  const parts = join(folder, 'second', 'x', 'parts')
  const data = join(parts, readdirSync(parts).find((name) => name.endsWith('.data')) as string)
  const bytes = readFileSync(data)
  bytes[1000] = (bytes[1000] as number) ^ 1
  writeFileSync(data, bytes)
  await Promise.all([cache.clear(), other.clear()])
  const verify = await ask(addresses, 'backup', 'verify', 'x', ...to)
  expect([verify.code, verify.stdout]).toEqual([3, expect.stringContaining('x is damaged')])
  expect((await ask(addresses, 'events', 'tail')).stdout).toMatch(/backup\.created.*backup\.damaged/s)
  const failed = await ask(addresses, 'backup', 'restore', 'x', ...to)
  expect([failed.code, failed.stderr]).toEqual([3, expect.stringMatching(/partition \d+: .*--skip-damaged/)])
  const rest = await ask(addresses, 'backup', 'restore', 'x', '--skip-damaged', '-o', 'json', ...to)
  const report = JSON.parse(rest.stdout) as RestoreReport
  expect([rest.code, report.damaged.length]).toEqual([3, 1])
  expect(report.written).toBeGreaterThan(80)
  expect(report.written).toBeLessThan(100)
})

it.runIf(isFull)(
  'a backup finishes intact although the coordinating node and then a second node are killed',
  async () => {
    const to = ['--to', join(folder, 'third')]
    await using nodes = await startNodeProcesses(PORT + 30, 3, { ...FAST, regions: REGIONS })
    const { addresses } = nodes
    await using cache = await connect({ ...PATIENT, nodes: addresses })
    const known = await writeVaried(cache, 600)
    const [first = '', second = '', third = ''] = addresses
    // Throttle the backup, so that it is still running when the coordinating node is killed. The command then asks the
    // next node to continue.
    const create = startCommand([first, second, third], 'backup', 'create', 'x', '--rate', '800kb', ...to)
    await until(() => existsSync(join(folder, 'third', 'x', 'parts')))
    await nodes.kill('node1')
    const list = (): Promise<BackupListing[]> => resultOf([second], 'backup', 'list', ...to)
    const [listed] = await list()
    expect(listed).toMatchObject({ name: 'x', state: 'incomplete' })
    nodes.start('node1')
    // Wait until another part is written, which shows that the next node has resumed the backup.
    await expect.poll(async () => (await list())[0]?.finishedMs).toBeGreaterThan(listed?.finishedMs ?? 0)
    await nodes.kill('node3')
    nodes.start('node3')
    expect(await create.ended).toMatchObject({ code: 0 })
    const verified = await resultOf<Verification>([second], 'backup', 'verify', 'x', ...to)
    expect(verified.isGood).toBe(true)
    await expectVaried(cache, known)
    expect(verified.entries).toBeGreaterThanOrEqual(known.length)
  },
)
