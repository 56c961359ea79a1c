import { describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { compareVersions } from '../../../src/kernel/ids.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { WriteLoad } from '../../support/workloads/write-load.ts'

const OPTIONS = { replication: { partitions: 64 } }

describe('kill -9 of nodes under load', () => {
  it("the application's calls succeed after a delay, and no acknowledged quorum write is lost", async () => {
    await using processes = await startNodeProcesses(7860, 3, OPTIONS)
    // This client has long timeouts, so that its calls outlast the failover. test/simulation/client/client.test.ts
    // asserts how long a failover delays calls.
    await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
    // This client keeps the short default timeout, because a client reports a change of its connection status only
    // after a full timeout has passed.
    await using observer = await connect({
      connectTimeout: PATIENT.connectTimeout,
      nodes: processes.addresses,
    })
    let disconnects = 0
    cache.on('disconnected', () => disconnects++)
    const load = new WriteLoad(cache)
    await expect.poll(() => load.acknowledged.size).toBeGreaterThan(1000)
    await processes.kill('node2')
    if (isFull) await expect.poll(() => observer.status).toBe('degraded')
    await load.progress()
    processes.start('node2')
    await expect.poll(() => observer.status).toBe('connected')
    expect(await ask(processes.addresses, 'cluster', 'safe', '--wait')).toMatchObject({
      code: 0,
    })
    await load.progress()
    await load.stop()
    expect([...load.failures]).toEqual([])
    expect(await load.lost(cache)).toEqual([])
    expect(disconnects).toBe(0)
  })

  it.runIf(isFull)(
    'the cluster keeps its identity when all nodes die at once and restart from their disks',
    async () => {
      await using processes = await startNodeProcesses(7870, 3, OPTIONS)
      // Use one client throughout, because a client is bound to the cluster that it first connected to.
      await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
      const before = await cache.set('k', 1)
      await Promise.all(processes.nodes.map((node) => processes.kill(node.id)))
      for (const { id } of processes.nodes) processes.start(id)
      const after = await cache.set('k', 2)
      // The entries in memory are lost, but version numbers must not be reused.
      expect(compareVersions(after, before)).toBeGreaterThan(0)
      expect(await cache.get('k')).toBe(2)
    },
  )
})
