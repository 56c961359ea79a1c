/** Tests the events that a cluster reports after all of its nodes have restarted. */

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ask } from '../../support/processes/commands.ts'

it.for([1, 3])(
  'a cluster of %i reports data loss after a restart, unless it stopped in order and can load its final snapshots',
  async (size) => {
    const more = { replication: { partitions: 8 }, snapshots: { interval: '1h' } }
    await using cluster = await startNodeProcesses(24_730, size, more)
    const ids = Array.from({ length: size }, (_, i) => `node${i + 1}`)
    const events = async () => (await ask(cluster.addresses, 'events', 'tail', '--kind', 'cluster')).stdout
    const restart = async (end: 'stop' | 'kill', meanwhile?: (id: string) => void): Promise<string> => {
      await ask(cluster.addresses, 'cluster', ...(size > 1 ? ['safe', '--wait'] : ['check']))
      await Promise.all(ids.map((id) => cluster[end](id)))
      for (const id of ids) meanwhile?.(id)
      for (const id of ids) cluster.start(id)
      await expect.poll(events).toMatch(/cluster\.res(et|umed)/)
      await ask(cluster.addresses, 'cluster', ...(size > 1 ? ['safe', '--wait'] : ['check']))
      return events()
    }

    const orderly = await restart('stop')
    expect(orderly).toMatch(/info.*cluster\.resumed/)
    expect(orderly).not.toContain('cluster.reset')
    // After a crash, the nodes must report data loss, although their newest snapshots are those of an orderly stop.
    expect(await restart('kill')).toMatch(/error.*cluster\.reset/)
    const dropSnapshots = (id: string) =>
      rmSync(join(cluster.folder, 'data', id, 'snapshots'), { recursive: true })
    expect(await restart('stop', dropSnapshots)).toContain('cluster.reset')
  },
)
