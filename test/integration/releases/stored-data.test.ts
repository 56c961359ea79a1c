/** Opens the data directories, backups and exports that the node processes of earlier releases wrote. */

import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { type Log, silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { expectWritten, extracted, LEVELS } from '../../fixtures/fixtures.ts'
import { buildRelease, hasCommit, PREVIOUS_RELEASE } from '../../harness/earlier-release.ts'
import { launchService, mainOf } from '../../harness/launch.ts'
import { resultOf } from '../../support/processes/commands.ts'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'

/** The address of the first node in the stored topologies. The other two nodes have the next ports. */
const ADDRESS = '127.0.0.1:27901'

async function start(config: string | object, nodeId: string, log: Log = silentLog): Promise<CacheNode> {
  const node = await CacheNode.start({ config, nodeId, log, isEmbedded: true })
  onTestFinished(() => node[Symbol.asyncDispose]())
  return node
}

async function expectData(): Promise<void> {
  await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
  await expectWritten(cache)
}

describe.each(LEVELS)('the data of a release with feature level %i', (level) => {
  it('opens from its data directories', async () => {
    const config = join(extracted(`level-${level}`), 'cluster.yaml')
    await Promise.all(['n1', 'n2', 'n3'].map((nodeId) => start(config, nodeId)))
    await expectData()
  })

  it.each([
    ['backup', (folder: string) => ['restore', 'first', '--from', join(folder, 'backups')]],
    ['export', (folder: string) => ['import', '--file', join(folder, 'entries.jsonl'), '--create-regions']],
  ])('opens from its %s', async (_, command) => {
    const node = await start({ nodes: [{ id: 'new', address: ADDRESS, dataDir: 'none' }] }, 'new')
    await node.whenServing(WAIT_MS_MAX)
    await resultOf([ADDRESS], 'backup', ...command(extracted(`level-${level}`)))
    await expectData()
  })
})

it.runIf(hasCommit(PREVIOUS_RELEASE))(
  'a node on an old data directory refuses the previous release, and serves once all nodes are upgraded',
  async () => {
    const config = join(extracted('level-10'), 'cluster.yaml')
    const main = mainOf(buildRelease(PREVIOUS_RELEASE))
    const previous = launchService(['start', '--config', config, '--node', 'n2'], { main })
    onTestFinished(() => void previous.child.kill('SIGKILL'))
    let warnings = ''
    const warn = (message: string, details?: object): void => {
      warnings += `${message} ${JSON.stringify(details)}\n`
    }
    await start(config, 'n1', { ...silentLog, warn })
    await expect.poll(() => warnings).toContain('n2 runs an earlier release: stop all nodes and upgrade them')
    previous.child.kill('SIGTERM')
    await previous.ended
    await Promise.all(['n2', 'n3'].map((nodeId) => start(config, nodeId)))
    await expectData()
  },
)
