/** Tests a rolling upgrade from the previous release while the example shop application is running. */

import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { buildRelease, hasCommit, PREVIOUS_RELEASE } from '../../harness/earlier-release.ts'
import { Drill } from '../../support/processes/drill.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { COLD_CONFIG, ColdEntries } from '../../support/workloads/cold-entries.ts'
import { OverlappingCalls } from '../../support/workloads/overlapping-calls.ts'

const PORT = 22_680
const NODES = ['node1', 'node2', 'node3']

it.runIf(hasCommit(PREVIOUS_RELEASE))(
  'an upgrade from the previous release loses no data, serves the clients of both releases, and leaves all replicas equal',
  async () => {
    const earlier = buildRelease(PREVIOUS_RELEASE)
    const before: { connect: typeof connect } = await import(
      pathToFileURL(join(earlier, 'dist/index.js')).href
    )
    const config = {
      nodes: 3,
      replication: { partitions: 16, network: 'wan' },
      snapshots: { interval: '5m' },
    }
    await using drill = await Drill.start(PORT, { ...config, moreRegions: COLD_CONFIG }, earlier)
    const cache = await connect({ ...PATIENT, nodes: [`127.0.0.1:${PORT}`], compression: false })
    await using oldCache = await before.connect({ ...PATIENT, nodes: [`127.0.0.1:${PORT}`] })
    const cold = new ColdEntries()
    const outOfOrder: string[] = []
    let isUpgraded = false
    const overlapping = new OverlappingCalls({
      name: 'upgrade',
      cache,
      random: new SeededRandom(1),
      sizes: [8, 40_000, 1_100_000],
      sleep,
      violation: (_, what) => outOfOrder.push(what),
    })
    const ordered = overlapping.run(() => isUpgraded)
    try {
      await cold.write(cache)
      for (const nodeId of NODES) {
        await drill.succeed('ringcache cluster safe --wait')
        expect(await drill.kill(nodeId, 'SIGTERM')).toBe(0)
        for (let i = 0; i < 20; i++) await cold.change(cache)
        await oldCache.increment('steps')
        drill.startNode(nodeId)
        await drill.customers.served()
      }
      isUpgraded = true
      await ordered
      expect(outOfOrder).toEqual([])
      expect(overlapping.answers).toBeGreaterThan(0)
      await drill.succeed('ringcache cluster safe --wait')
      expect(await drill.run('ringcache cluster verify')).toMatchObject({
        code: 0,
        stdout: expect.stringMatching(/^no differences in \d{4,} entries of 16 partitions\n$/),
      })
      expect(await oldCache.increment('steps')).toBe(NODES.length + 1)
      expect(await cold.differences(cache)).toEqual([])
      expect(await drill.customers.lost()).toEqual([])
      for (const nodeId of NODES) expect(drill.log(nodeId)).not.toContain('please report')
    } finally {
      isUpgraded = true
      // Ignore errors from `close`. They occur because the test helper `ColdEntries` leaves write-behind writes that
      // cannot be flushed.
      await cache.close().catch(() => {})
    }
  },
)
