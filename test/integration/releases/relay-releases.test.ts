/** Tests relays in a cluster whose third node runs a release without them. */

import { expect, it } from 'vitest'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { connect } from '../../../src/client/connect.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'
import { HiddenNodes } from '../../harness/network/hidden-nodes.ts'
import { serving } from '../../harness/node-processes.ts'
import { primaryOf } from '../../harness/primary-of.ts'
import { PATIENT, PATIENT_REPLICATION } from '../../support/runner/patience.ts'

const KEYS = Array.from({ length: 48 }, (_, i) => `k${i}`)

it.runIf(hasCommit(RELEASES.withoutRelays))(
  'a node of an earlier release is neither a relay nor a target',
  async () => {
    await using nodes = new HiddenNodes(26_140, { replication: { partitions: 16, ...PATIENT_REPLICATION } })
    for (const { id } of nodes.nodes)
      nodes.start(id, id === 'node3' ? buildRelease(RELEASES.withoutRelays) : undefined)
    await serving(nodes.listenAddresses, {})
    const through = async (index: number, reached: readonly string[]): Promise<void> => {
      const options = { ...PATIENT, nodes: [nodes.listenAddresses[index] as string] }
      await using cache = await connect(options)
      await using admin = await connectAdmin(options)
      const [served, others] = [true, false].map((isReached) =>
        KEYS.filter((key) => reached.includes(primaryOf(cache, key) ?? '') === isReached),
      ) as [string[], string[]]
      await Promise.all(served.map((key) => cache.set(key, 1)))
      for (const end of await Promise.allSettled(others.map((key) => cache.set(key, 1, { timeout: '3s' }))))
        expect(end).toMatchObject({
          reason: { message: expect.stringMatching(/never reached 127\.0\.0\.1/) },
        })
      expect((await admin.getClients()).missing).toHaveLength(3 - reached.length)
    }
    await through(0, ['node1', 'node2'])
    await through(2, ['node3'])
  },
)
