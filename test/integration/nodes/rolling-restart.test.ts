import { describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { WriteLoad } from '../../support/workloads/write-load.ts'

describe('a rolling restart with SIGTERM under load', () => {
  it('causes no failed call and no lost write', async () => {
    await using processes = await startNodeProcesses(7880, 3, { replication: { partitions: 64 } })
    await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
    const load = new WriteLoad(cache)
    await load.progress()
    for (const { id } of processes.nodes) {
      expect(await processes.stop(id)).toBe(0)
      processes.start(id)
      // Wait until the restarted node has its replicas back before stopping the next node.
      expect(await ask(processes.addresses, 'cluster', 'safe', '--wait')).toMatchObject({
        code: 0,
      })
    }
    await load.stop()
    expect([...load.failures]).toEqual([])
    expect(await load.lost(cache)).toEqual([])
  })
})
