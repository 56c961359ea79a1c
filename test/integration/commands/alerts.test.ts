/** Tests cluster events and alerts, including their delivery to a webhook, while node processes are killed. */

import { once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { EventFeed } from '../../../src/observability/cluster/event-feed.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { untilBalanced } from '../../support/clusters/balance.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { PATIENT_REPLICATION } from '../../support/runner/patience.ts'

const PORT = 21_320

it('the cluster reports a dead node once in its event log and once to the alert webhook', async () => {
  const notices: unknown[] = []
  const hook = createServer((request, response) => {
    void json(request).then((notice) => response.end(String(notices.push(notice))))
  })
  onTestFinished(() => void hook.close())
  await once(hook.listen(PORT + 9, '127.0.0.1'), 'listening')
  const alerts = { webhook: `http://127.0.0.1:${PORT + 9}/secret` }
  await using cluster = await startNodeProcesses(PORT, 3, {
    replication: { ...PATIENT_REPLICATION, partitions: 16 },
    alerts,
  })
  using first = new ObservedNode(`127.0.0.1:${PORT}`)
  using second = new ObservedNode(`127.0.0.1:${PORT + 1}`)
  using third = new ObservedNode(`127.0.0.1:${PORT + 2}`)
  const events = async (...kinds: string[]): Promise<string[]> => {
    const asked = [second, third].map(({ admin }) => admin.listEvents({ afterId: 0, withinMs: 0, kinds }))
    return new EventFeed({ withinMs: 0, kinds }).take(await Promise.all(asked)).map(({ message }) => message)
  }
  const rule = { name: 'lost', metric: 'nodesDown', threshold: 0, forMs: 0, region: '' }
  await expect(second.admin.setAlert({ ...rule, metric: 'memory', threshold: 90 })).rejects.toThrow(
    'fraction',
  )
  await expect.poll(() => second.admin.setAlert(rule)).toBeDefined()
  await second.admin.removeAlert({ name: 'nodesDown' })

  await untilBalanced(cluster.addresses)
  // Kill node1, which is the coordinator both before it dies and after it returns.
  await cluster.kill('node1')
  await expect.poll(() => notices).toMatchObject([{ status: 'firing', alert: 'lost', value: 1 }])
  await expect.poll(() => third.figure('ringcache_alert_firing', { alert: 'lost' })).toBe(1)
  expect(await events('node.down')).toEqual(['node1 is down'])
  await expect.poll(() => events('cluster.failover')).toEqual([expect.stringContaining('from node1')])

  cluster.start('node1')
  await expect
    .poll(() => notices)
    .toMatchObject([{ status: 'firing' }, { status: 'resolved', alert: 'lost' }])
  await expect.poll(() => events('node.recovered')).toEqual(['node1 is up again'])
  for (const kind of ['rebalance.started', 'rebalance.finished', 'alert.fired'])
    await expect.poll(() => events(kind)).not.toEqual([])
  const resolutions = () => Promise.all([first, second, third].map((node) => node.events('alert.resolved')))
  await expect.poll(async () => (await resolutions()).flat()).not.toEqual([])

  await Promise.all([cluster.kill('node1'), cluster.kill('node3')])
  await expect.poll(() => second.events('majority')).toMatchObject([{ kind: 'majority.lost' }])
  await cluster.kill('node2')
  for (const { id } of cluster.nodes) cluster.start(id)
  const names = async (): Promise<string[]> =>
    (await third.admin.listAlerts({})).alerts.map(({ name }) => name)
  await expect.poll(names).toContain('lost')
  expect(await names()).not.toContain('nodesDown')
})
