/**
 * Tests a real node whose snapshot folder is unusable. The node keeps serving, reports the cause through an event and
 * metrics, and writes snapshots again once the cause is gone. A full disk is tested in snapshot-full-disk.test.ts.
 */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  statSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { join, resolve } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const ADDRESS = '127.0.0.1:9110'
const KEYS = 300
/** A script that holds the LevelDB lock on a folder until its process ends. */
const LOCKER = `const { Level } = require('level'); new Level(process.argv[1]).open().then(() => console.log('open')); setInterval(() => {}, 1000)`

let folder = ''
let snapshots = ''
beforeEach(() => {
  folder = folderForTest()
  snapshots = join(folder, 'snapshots')
})

function startNode(): Promise<CacheNode> {
  const config = {
    name: 'faults',
    nodes: [{ id: 'node1', address: ADDRESS, dataDir: folder }],
    replication: { partitions: 8, backlog: '16mb' },
    memory: { limit: '1gb' },
    snapshots: { interval: '1s' },
  }
  return CacheNode.start({ config, nodeId: 'node1', log: silentLog })
}

async function fill(cache: Cache, value: string): Promise<void> {
  for (let i = 0; i < KEYS; i++) await cache.set(`key-${i}`, `${value} ${i} ${'x'.repeat(500)}`)
}

/** Asserts that writes and reads work normally. */
async function expectService(cache: Cache, value: string): Promise<void> {
  await fill(cache, value)
  for (let i = 0; i < KEYS; i++) expect(String(await cache.get(`key-${i}`))).toMatch(`${value} ${i} `)
}

async function expectFailing(observed: ObservedNode, why: RegExp): Promise<void> {
  await expect
    .poll(() => observed.figure('ringcache_snapshots_total', { result: 'failed' }))
    .toBeGreaterThan(1)
  const [event, ...others] = await observed.events('snapshot')
  expect(others).toEqual([])
  expect(event).toMatchObject({ kind: 'snapshot.failed', severity: 'error', nodeId: 'node1' })
  expect(event?.message).toMatch(why)
  expect(event?.count).toBeGreaterThan(1)
  expect(await observed.figure('ringcache_snapshot_last_failed')).toBe(1)
  expect(await observed.figure('ringcache_snapshots_total', { result: 'done' })).toBe(0)
  expect(await observed.figure('ringcache_snapshot_last_timestamp_seconds')).toBeUndefined()
}

async function expectRecovered(observed: ObservedNode): Promise<void> {
  await expect
    .poll(async () => (await observed.events('snapshot')).map(({ kind }) => kind))
    .toEqual(['snapshot.failed', 'snapshot.recovered'])
  expect(await observed.figure('ringcache_snapshot_last_failed')).toBe(0)
  expect(await observed.figure('ringcache_snapshots_total', { result: 'done' })).toBeGreaterThan(0)
  expect(await observed.figure('ringcache_snapshot_last_entries')).toBe(KEYS)
}

/**
 * Breaks the snapshot folder with `spoil`, and asserts that a single node serves and reports a failure that matches
 * `why`. Then repairs the folder with `mend`, and asserts that snapshots recover.
 */
async function run(
  spoil: () => Promise<void> | void,
  why: RegExp,
  mend: () => Promise<void> | void,
): Promise<void> {
  await spoil()
  await using node = await startNode()
  await node.whenServing(WAIT_MS_MAX)
  using observed = new ObservedNode(ADDRESS)
  await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
  await expectService(cache, 'a')
  await expectFailing(observed, why)
  await expectService(cache, 'b')
  await mend()
  await expectRecovered(observed)
  await expectService(cache, 'c')
}

async function lock(path: string): Promise<ChildProcess> {
  mkdirSync(path, { recursive: true })
  const cwd = resolve(import.meta.dirname, '../../..')
  const child = spawn(process.execPath, ['-e', LOCKER, path], { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  await once(child.stdout, 'data')
  return child
}

async function kill(child: ChildProcess | undefined): Promise<void> {
  if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
  const gone = once(child, 'exit')
  child.kill('SIGKILL')
  await gone
}

describe('a node with a faulty snapshot folder', () => {
  it('keeps serving if another process has locked the folder', async () => {
    let holder: ChildProcess | undefined
    try {
      await run(
        async () => {
          holder = await lock(snapshots)
        },
        /snapshots is used by another process: stop that node, or give this one a directory of its own/,
        () => kill(holder),
      )
    } finally {
      await kill(holder)
    }
  })

  it('keeps serving if the folder is not writable', async ({ skip }) => {
    mkdirSync(snapshots)
    // When running as root, mount a read-only file system, because root ignores the folder's permissions.
    const isRoot = process.getuid?.() === 0
    const mount = (...words: string[]): number | null => spawnSync('mount', [...words, snapshots]).status
    if (isRoot && mount('-t', 'tmpfs', '-o', 'ro', 'tmpfs') !== 0) skip('nothing can be mounted here')
    if (!isRoot) chmodSync(snapshots, 0o500)
    try {
      await run(
        () => {},
        /snapshots can't be written: give the node's user write permission, or choose another/,
        () => void (isRoot ? mount('-o', 'remount,rw') : chmodSync(snapshots, 0o700)),
      )
    } finally {
      if (isRoot) spawnSync('umount', ['-l', snapshots])
    }
  })

  it('keeps serving if the database files in the folder are damaged', async () => {
    await run(
      async () => {
        // Create a database, and then corrupt its CURRENT file.
        await kill(await lock(snapshots))
        renameSync(join(snapshots, 'CURRENT'), join(snapshots, 'intact'))
        writeFileSync(join(snapshots, 'CURRENT'), 'nonsense')
      },
      /snapshots is damaged: move it away/,
      // Repair the folder with one atomic rename. Removing the folder while LevelDB opens it would cause a different
      // kind of failure.
      () => renameSync(join(snapshots, 'intact'), join(snapshots, 'CURRENT')),
    )
  })

  it.each([
    ['damaged records', /\.ldb$/, 'snapshot.unusable', 'ringcache_snapshot_partitions_unusable_total'],
    ['a damaged end', /\.log$/, 'snapshot.unfinished', 'ringcache_snapshots_unfinished_total'],
  ])(
    'ignores a snapshot with %s when it restarts, and reports the damage',
    async (_, files, kind, metric) => {
      await using first = await startNode()
      await first.whenServing(WAIT_MS_MAX)
      await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
      await fill(cache, 'a')
      using before = new ObservedNode(ADDRESS)
      await expect.poll(() => before.figure('ringcache_snapshot_last_entries')).toBe(KEYS)
      await first.close()
      damage(files)
      await using second = await startNode()
      await second.whenServing(WAIT_MS_MAX)
      using observed = new ObservedNode(ADDRESS)
      // Ignore repeated events, because earlier snapshots may have been damaged too.
      const said = async () =>
        new Set((await observed.events('snapshot')).map((one) => `${one.nodeId} ${one.kind}`))
      await expect.poll(said).toEqual(new Set([`node1 ${kind}`]))
      expect((await observed.events(kind))[0]?.message).toMatch(/damaged|Corruption/)
      expect(await observed.figure(metric)).toBeGreaterThan(0)
      await expectService(cache, 'b')
      await expect
        .poll(() => observed.figure('ringcache_snapshots_total', { result: 'done' }))
        .toBeGreaterThan(0)
    },
  )
})

/** Overwrites a few bytes at regular intervals in each snapshot file whose name matches `files`. */
function damage(files: RegExp): void {
  for (const name of readdirSync(snapshots).filter((one) => files.test(one))) {
    const path = join(snapshots, name)
    const { size } = statSync(path)
    const file = openSync(path, 'r+')
    for (let at = Math.floor(size / 10); at + 4 < size; at += 20_000)
      writeSync(file, new Uint8Array([1, 2, 3, 4]), 0, 4, at)
    closeSync(file)
  }
}
