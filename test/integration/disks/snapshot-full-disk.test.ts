import { randomBytes } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { SmallDisk } from '../../harness/cluster/small-disk.ts'
import { outputOf } from '../../harness/run-command.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const ADDRESS = '127.0.0.1:7895'
const KEYS = 640
const KEPT = 100
const VALUE_BYTES = 100_000

it('a disk that is too small makes snapshots fail, but loses no data and blocks no topology change', async ({
  skip,
}) => {
  const problem = SmallDisk.problem()
  if (problem !== undefined) skip(problem)
  const folder = folderForTest()
  const disk = await SmallDisk.mount(join(folder, 'disk'), 96)
  const warnings: { readonly message: string; readonly reason?: string }[] = []
  const config = {
    name: 'full-disk',
    nodes: [{ id: 'node1', address: ADDRESS, dataDir: disk.dataDir }],
    replication: { partitions: 16 },
    memory: { limit: '512mb' },
    snapshots: { interval: '1s', bytesPerSecond: 'none' },
  }
  const log = {
    ...silentLog,
    warn: (message: string, fields: object = {}) => void warnings.push({ message, ...fields }),
  }
  const ringcache = (...words: string[]) => ask([ADDRESS], ...words).then(outputOf)
  try {
    await using node = await CacheNode.start({ config, nodeId: 'node1', log })
    await node.whenServing(WAIT_MS_MAX)
    await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
    // Keep the disk full with a dummy file while the entries are written. Otherwise an early, small snapshot would
    // succeed, and would occupy the space that the final snapshot needs.
    const ballast = join(disk.dataDir, 'ballast')
    writeFileSync(ballast, Buffer.alloc(80 * 2 ** 20))
    for (let at = 0; at < KEYS; at++) await cache.set(`key-${at}`, randomBytes(VALUE_BYTES))
    rmSync(ballast)
    const failed = () => warnings.filter(({ message }) => message.startsWith('no snapshot can be made'))
    await expect.poll(() => failed().length).toBeGreaterThan(0)
    expect(failed()[0]?.reason).toMatch(/MiB left, and snapshots must leave .* free some space/)
    expect(node.status().snapshots?.failure).toMatch(/free some space/)
    using observed = new ObservedNode(ADDRESS)
    expect(await observed.figure('ringcache_snapshot_last_failed')).toBe(1)
    for (let i = 0; i < 3; i++) {
      await ringcache('region', 'create', `region-${i}`, '--size', '1mb')
      expect(await cache.get(`key-${i}`)).toHaveLength(VALUE_BYTES)
    }
    // Repeated failures must be merged into a single event.
    await expect
      .poll(() => observed.figure('ringcache_snapshots_total', { result: 'failed' }))
      .toBeGreaterThan(1)
    const [event, ...others] = await observed.events('snapshot')
    expect(others).toEqual([])
    expect(event).toMatchObject({ kind: 'snapshot.failed', severity: 'error', nodeId: 'node1' })
    expect(event?.message).toMatch(/MiB left, and snapshots must leave .* free some space/)
    expect(event?.count).toBeGreaterThan(1)
    // Delete most entries, so that the next snapshot fits on the disk.
    await cache.mdelete(Array.from({ length: KEYS - KEPT }, (_, at) => `key-${KEPT + at}`))
    await expect.poll(() => observed.figure('ringcache_snapshot_last_entries')).toBe(KEPT)
    await expect.poll(() => observed.figure('ringcache_snapshot_last_failed')).toBe(0)
    expect((await observed.events('snapshot')).map(({ kind }) => kind)).toEqual([
      'snapshot.failed',
      'snapshot.recovered',
    ])
    expect(warnings.filter(({ message }) => !message.startsWith('no snapshot can be made'))).toEqual([])
  } finally {
    await disk[Symbol.asyncDispose]()
  }
})
