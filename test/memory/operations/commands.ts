/** Operations of the memory test that run commands and jobs which visit every entry. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { until } from '../../support/runner/patience.ts'
import type { OperationContext, Operations } from './operation.ts'

/**
 * Options that restrict an export or a restore to the filler entries. The keys whose writes the test tracks (see
 * `Ledger`) are excluded, because a restored old value would look like a lost write.
 */
const ONLY_PAGES = '--region default --prefix page:'

export const COMMANDS: Operations = {
  async snapshots({ cluster }) {
    const written = cluster.members.map(({ id }) => {
      const before = cluster.logged(id, 'snapshot').length
      return until(() => cluster.logged(id, 'snapshot').length >= before + 2, 200)
    })
    await Promise.all(written)
  },

  backup: (scene) => backUpAndRestore(scene, `one --to ${join(scene.cluster.folder, 'data', 'backups')}`),

  s3: (scene) => backUpAndRestore(scene, 'one'),

  async export({ cluster, phase }) {
    await cluster.run(`backup export --file data/export.jsonl ${ONLY_PAGES}`)
    phase('import')
    await cluster.run('backup import --file data/export.jsonl --overwrite')
  },

  compare: ({ cluster }) => cluster.run('cluster verify'),

  inspect: ({ cluster }) =>
    cluster.run('key big', 'key hot', 'region advise', 'metrics show', 'store pending --region behind'),

  async jobs({ cluster, cache, pages, plan, phase }) {
    await cache.mdelete(pages.newest(plan.limitBytes / 4).filter((_, at) => at % 4 === 0))
    phase('compact')
    await cluster.run('jobs run compact')
    phase('cleanup')
    await cluster.run('jobs run cleanup')
  },

  reencrypt: ({ cluster }) => cluster.run('key reencrypt --region default --encrypt-plain --rate 1000000'),

  async sites({ cluster, cache, pages, plan, phase }) {
    const nodes = [cluster.addressOf('remote')]
    await cluster.node('remote').start()
    await using remote = await cluster.connect({ nodes })
    await cluster.run('region create linked --ttl 1h', `site add remote ${nodes[0]} --region linked --yes`)
    const synchronizers = [cluster.launch('site sync'), cluster.launch('site sync', nodes)]
    const [here, there] = [cache.region('linked'), remote.region('linked')]
    // Cap the value size. For a larger value, the other site would receive a delete instead of the value.
    const valueBytes = Math.min(...plan.valueBytes, 60_000)
    await until(async () => {
      await pages.write(1, { cache: here, valueBytes })
      return (await there.stats()).entries > 0
    }, 200)
    await Promise.all(
      [here, there].map((site) => pages.writeShareOfLimit(1 / 16, { cache: site, valueBytes })),
    )
    phase('warm')
    await pages.writeShareOfLimit(1 / 16, { cache: here })
    const { code, stderr } = await cluster.launch('site warm remote').ended
    // Accept exit code 4, which means that the remote site has dropped some entries. The remote site may drop entries
    // while it is receiving changes.
    assert(code === 0 || code === 4, `site warm ended with ${code}: ${stderr}`)
    await pages.read(pages.newest(plan.limitBytes / 16), there)
    for (const { child } of synchronizers) assert(child.kill('SIGKILL'), 'a synchronizer ended by itself')
    await cluster.run('site remove remote --keep --yes', 'region drop linked --yes')
    await cluster.node('remote').kill()
  },
}

async function backUpAndRestore({ cluster, phase }: OperationContext, backup: string): Promise<void> {
  await cluster.run(`backup create ${backup}`)
  phase('verify')
  await cluster.run(`backup verify ${backup}`)
  phase('restore')
  await cluster.run(`backup restore ${backup} --overwrite ${ONLY_PAGES}`)
}
