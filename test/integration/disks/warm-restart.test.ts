import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const KEYS = 2000

it('a region with keepAfterLoss recovers the contents of its snapshots after all processes are killed', async () => {
  const options = {
    replication: { partitions: 64 },
    snapshots: { interval: '1s' },
    regions: { default: { keepAfterLoss: true } },
  }
  await using processes = await startNodeProcesses(7810, 3, options)
  await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
  // Remove the probe entries written at startup, because they would inflate the snapshot's entry count and hide missing
  // keys.
  await cache.clear()
  const versions = await cache.mset(
    Array.from({ length: KEYS }, (_, i) => [`key-${i}`, `value ${i}`] as const),
  )
  for (const address of processes.addresses) {
    using observed = new ObservedNode(address)
    const saved = async (): Promise<number> => (await observed.figure('ringcache_snapshot_last_entries')) ?? 0
    await until(async () => (await saved()) >= KEYS, 200)
  }
  await Promise.all(processes.nodes.map((node) => processes.kill(node.id)))
  for (const { id } of processes.nodes) processes.start(id)
  const found = await cache.mget(Array.from({ length: KEYS }, (_, i) => `key-${i}`))
  for (let i = 0; i < KEYS; i++) expect(found[i]).toBe(`value ${i}`)
  const later = await cache.set('key-7', 'later')
  expect(compareVersions(later, versions.get('key-7') as Version)).toBeGreaterThan(0)
})

it('a stopping node hands over the partitions that have no other copy', async () => {
  const options = { replication: { partitions: 8, factor: 1 }, snapshots: { interval: '1h' } }
  await using processes = await startNodeProcesses(7810, 3, options)
  await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
  const keys = Array.from({ length: 100 }, (_, i) => `key-${i}`)
  await cache.mset(keys.map((key) => [key, key] as const))
  expect(await processes.stop('node3')).toBe(0)
  expect(await cache.mget(keys)).toEqual(keys)
})

it('a stopping node exits with code 3 if the handover of its unreplicated partitions times out', async () => {
  const options = { replication: { partitions: 8, factor: 1 }, snapshots: { stopTimeout: '1s' } }
  await using processes = await startNodeProcesses(7810, 3, options)
  for (const { child } of processes.nodes.slice(0, 2)) child.kill('SIGSTOP')
  expect(await processes.stop('node3')).toBe(3)
})
