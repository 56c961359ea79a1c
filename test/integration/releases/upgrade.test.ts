/**
 * Upgrades a cluster from an earlier release to this release node by node, downgrades it, and upgrades it again.
 * Finally the cluster raises its feature level, which enables the new release's features. Clients of both releases keep
 * writing throughout. test/simulation/membership/releases.test.ts tests the same steps on virtual time.
 */

import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { connectAdmin } from '../../../src/admin/index.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { Version } from '../../../src/kernel/ids.ts'
import { RELEASE_VERSION } from '../../../src/wire/release.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'
import { THIS_BUILD } from '../../harness/launch.ts'
import { MixedProcesses } from '../../support/processes/mixed-processes.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { WriteLoad } from '../../support/workloads/write-load.ts'
import { MixedLoad } from './mixed-load.ts'

const MORE = {
  replication: { partitions: 64 },
  // Enable snapshots, so that the data survives when all nodes stop together.
  snapshots: { interval: '1m' },
}

const PAUSE_MS = 20

/**
 * Wraps a cache so that each write is preceded by a pause and a read. The pauses leave CPU time for nodes that are
 * starting.
 */
function paced(cache: Cache): Cache {
  const set = async (key: string, value: unknown): Promise<Version> => {
    await sleep(PAUSE_MS)
    await cache.get(key)
    return cache.set(key, value)
  }
  return { set } as unknown as Cache
}

/** Restarts the nodes one at a time with the given release. */
async function rollingRestart(processes: MixedProcesses, release: string): Promise<void> {
  for (const id of processes.ids) {
    expect(await processes.stop(id)).toBe(0)
    processes.start(id, release)
    await processes.safe()
  }
}

async function serving(processes: MixedProcesses, client: typeof connect): Promise<void> {
  await using cache = await client({ nodes: processes.addresses, ...PATIENT })
  await cache.set('probe', 1)
  await processes.safe()
}

describe('a cluster of an earlier release', () => {
  it.runIf(hasCommit(RELEASES.withoutMarks))(
    'serves all calls during an upgrade, including tag invalidations by old and new clients',
    async () => {
      const earlier = buildRelease(RELEASES.withoutMarks)
      const before: { connect: typeof connect } = await import(
        pathToFileURL(join(earlier, 'dist/index.js')).href
      )
      await using processes = new MixedProcesses(8140, 3, MORE)
      for (const id of processes.ids) processes.start(id, earlier)
      await serving(processes, before.connect)
      await using oldCache = await before.connect({ nodes: processes.addresses, ...PATIENT })
      await using newCache = await connect({ nodes: processes.addresses, ...PATIENT })
      await using oldNear = await before.connect({
        nodes: processes.addresses,
        ...PATIENT,
        nearCache: true,
      })
      const load = new MixedLoad(oldCache, oldNear)

      const keys = Array.from({ length: 50 }, (_, i) => `k${i}`)
      const none = keys.map(() => undefined)
      /**
       * The keys of entries that were stored without tags. After storing each entry, the test invalidates a tag named
       * after the key. A `get` with that tag in its `tags` option must then miss, while a plain `get` must still find
       * the entry.
       */
      const hidden: string[] = []
      const invalidate = async (): Promise<void> => {
        for (const cache of [oldCache, newCache]) {
          const page = `page:${hidden.length}`
          hidden.push(page)
          await cache.mset([[page, 1], ...keys.map((key) => [key, 1, { tags: 't' }] as const)])
          await cache.invalidateTags(['t', page])
          expect(await cache.mget(keys)).toEqual(none)
          await cache.mset(keys.map((key) => [key, 1] as const))
          await cache.invalidate('pattern', 'k*')
          expect(await cache.mget(keys)).toEqual(none)
          for (const key of hidden)
            expect([await cache.get(key), await cache.get(key, { tags: key })]).toEqual([1, undefined])
        }
      }
      await using admin = await connectAdmin({ nodes: processes.addresses })
      const versions = async () => (await admin.getStatus()).members.map(({ version }) => version).sort()
      for (const [upgraded, id] of processes.ids.entries()) {
        await expect
          .poll(versions)
          .toEqual(processes.ids.map((_, i) => (i < upgraded ? RELEASE_VERSION : '0.1.0')).sort())
        await invalidate()
        await load.progress()
        expect(await processes.stop(id)).toBe(0)
        await load.progress()
        processes.start(id, THIS_BUILD)
        await processes.safe()
      }
      await until(async () => !(await processes.isHeldBack()), 500)
      // Check that the cluster has enabled the new release's features, by using an eviction policy that needs them.
      await processes.command(THIS_BUILD, 'region', 'create', 'pages', '--policy', 's3-fifo')
      await invalidate()
      await load.progress()
      await load.stop()
      expect(load.failures).toEqual([])

      await Promise.all(processes.ids.map((id) => processes.stop(id)))
      for (const id of processes.ids) processes.start(id, THIS_BUILD)
      await serving(processes, connect)
      await invalidate()
    },
  )

  // Skip this test in a shallow clone or a source archive, which lacks the commit from which the earlier release is
  // built.
  it.runIf(hasCommit(RELEASES.first))(
    'is upgraded, downgraded and upgraded again without a failed call or a lost write',
    async () => {
      const earlier = buildRelease(RELEASES.first)
      const before: { connect: typeof connect } = await import(
        pathToFileURL(join(earlier, 'dist/index.js')).href
      )
      await using processes = new MixedProcesses(8140, 3, MORE)
      for (const id of processes.ids) processes.start(id, earlier)
      await serving(processes, before.connect)

      const nodes = processes.addresses
      await using oldCache = await before.connect({ nodes, ...PATIENT, keyPrefix: 'old:' })
      await using newCache = await connect({ nodes, ...PATIENT, keyPrefix: 'new:' })
      const loads = [new WriteLoad(paced(oldCache)), new WriteLoad(paced(newCache))] as const

      await processes.command(earlier, 'cluster', 'pause')
      await rollingRestart(processes, THIS_BUILD)
      // Check that a paused cluster does not enable the new release's features. An unpaused cluster would enable them
      // within these 7 seconds.
      await sleep(7000)
      expect(await processes.isHeldBack()).toBe(true)
      await rollingRestart(processes, earlier)
      await rollingRestart(processes, THIS_BUILD)
      await processes.command(THIS_BUILD, 'cluster', 'resume')
      await until(async () => !(await processes.isHeldBack()), 500)

      for (const load of loads) await load.stop()
      expect(loads.map((load) => [...load.failures])).toEqual([[], []])
      const caches = [oldCache, newCache]
      for (const [i, load] of loads.entries()) expect(await load.lost(caches[i] ?? newCache)).toEqual([])

      // The upgraded cluster must refuse a node of the earlier release, and must keep working.
      const last = processes.ids[2] as string
      await processes.stop(last)
      const child = processes.start(last, earlier)
      await once(child, 'exit')
      expect(processes.complaints.join('\n')).toMatch(
        /upgrade ringcache on this node and keep its data directory/,
      )
      processes.start(last, THIS_BUILD)
      await processes.safe()

      // Restart all nodes at once. The snapshots written at a clean shutdown contain all data.
      await Promise.all(processes.ids.map((id) => processes.stop(id)))
      for (const id of processes.ids) processes.start(id, THIS_BUILD)
      await serving(processes, connect)
      expect(await processes.isHeldBack()).toBe(false)
      for (const [i, load] of loads.entries()) expect(await load.lost(caches[i] ?? newCache)).toEqual([])

      const unread = processes.complaints.filter((line) => /PROTOCOL_ERROR|malformed|contradict/.test(line))
      expect(unread).toEqual([])
    },
  )
})
