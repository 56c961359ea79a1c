/** Tests the events that the node of a single-node cluster reports after a restart. */

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ask } from '../../support/processes/commands.ts'

it('a single node reports data loss after a restart, unless it shut down cleanly and can load its final snapshot', async () => {
  const more = { replication: { partitions: 8 }, snapshots: { interval: '1h' } }
  await using cluster = await startNodeProcesses(24_730, 1, more)
  const events = async () => (await ask(cluster.addresses, 'events', 'tail', '--kind', 'cluster')).stdout
  const restart = async (end: 'stop' | 'kill', meanwhile?: () => void): Promise<string> => {
    await cluster[end]('node1')
    meanwhile?.()
    cluster.start('node1')
    await expect.poll(events).toContain('8 partitions')
    return events()
  }

  const orderly = await restart('stop')
  expect(orderly).toMatch(/info.*cluster\.resumed/)
  expect(orderly).not.toContain('cluster.reset')
  // After a crash, the node must report data loss. It must do so even though its newest snapshot was written during an
  // earlier clean shutdown.
  expect(await restart('kill')).toMatch(/error.*cluster\.reset/)
  const snapshots = join(cluster.folder, 'data', 'node1', 'snapshots')
  expect(await restart('stop', () => rmSync(snapshots, { recursive: true }))).toContain('cluster.reset')
})
