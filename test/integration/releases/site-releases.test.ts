/**
 * Tests that a site of this build works with a site of the previous release, because sites are upgraded one at a time.
 */

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import type { connect } from '../../../src/client/connect.ts'
import type { synchronizer } from '../../../src/sites/index.ts'
import { buildRelease, hasCommit, PREVIOUS_RELEASE } from '../../harness/earlier-release.ts'
import { launchCommand, mainOf, THIS_BUILD } from '../../harness/launch.ts'
import { MixedProcesses } from '../../support/processes/mixed-processes.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const MORE = {
  replication: { partitions: 16 },
  snapshots: { interval: '10m' },
  regions: { sessions: { sites: { mode: 'copy' } } },
}

/** Starts a single-node site, with a client and commands from the same release as the node. */
async function startSite(port: number, release: string) {
  const load = (file: string) => import(pathToFileURL(join(release, 'dist', file)).href)
  const client: { connect: typeof connect } = await load('index.js')
  const sites: { synchronizer: typeof synchronizer } = await load('sites/index.js')
  const processes = new MixedProcesses(port, 1, MORE)
  onTestFinished(() => processes[Symbol.asyncDispose]())
  processes.start('node1', release)
  const address = processes.addresses.join()
  const cache = await client.connect({ ...PATIENT, nodes: [address], region: 'sessions' })
  onTestFinished(() => cache.close())
  return {
    address,
    cache,
    site: (line: string) =>
      launchCommand(['site', ...line.split(' '), '-a', address, ...PATIENT_COMMAND], {
        main: mainOf(release),
      }).ended,
    async synchronize() {
      const sync = await sites.synchronizer(cache, { onError: () => {} })
      onTestFinished(() => sync.close())
      return sync
    },
    async restart() {
      expect(await processes.stop('node1')).toBe(0)
      processes.start('node1', release)
    },
  }
}

it.runIf(hasCommit(PREVIOUS_RELEASE))(
  'a site of this build synchronizes with a site of the previous release, also across a restart',
  async () => {
    const [eu, us] = await Promise.all([
      startSite(23_150, THIS_BUILD),
      startSite(23_160, buildRelease(PREVIOUS_RELEASE)),
    ])
    await eu.cache.set('kept', 1)
    expect(await eu.site(`add us ${us.address} --as eu --yes`)).toMatchObject({ code: 0 })
    const [, usSync] = await Promise.all([eu.synchronize(), us.synchronize()])
    let round = 0
    const exchange = async (): Promise<void> => {
      for (const [from, to] of [
        [eu.cache, us.cache],
        [us.cache, eu.cache],
      ] as const) {
        // Use a new tag in each round. If a value is written soon after its tag was invalidated, the other site may
        // remove the key instead of storing the value.
        const tag = `t${round++}`
        await from.mset([
          ['plain', 1],
          ['tagged', 2, { tags: tag }],
        ])
        await expect.poll(() => to.mget(['plain', 'tagged'])).toEqual([1, 2])
        await from.delete('plain')
        await from.invalidateTags([tag])
        await expect.poll(() => to.mget(['plain', 'tagged'])).toEqual([undefined, undefined])
      }
    }
    await exchange()
    expect(await eu.site('warm us')).toMatchObject({ code: 0 })
    expect(await us.cache.get('kept')).toBe(1)
    expect(await usSync.syncAcrossRegions('kept')).toMatchObject({ sent: 1 })
    expect((await us.site('status')).stdout).toMatch(
      /sessions +eu +us .*sessions +us +eu|sessions +us +eu .*sessions +eu +us/s,
    )

    await eu.restart()
    await exchange()
    expect([await eu.cache.get('kept'), await us.cache.get('kept')]).toEqual([1, 1])
    expect((await eu.site('status')).stdout).not.toContain('EMPTIED')
  },
)
