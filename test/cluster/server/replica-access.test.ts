import { expect, it, onTestFinished } from 'vitest'
import { ReplicaAccess } from '../../../src/server/replica-access.ts'
import { Operation } from '../../../src/wire/operations.ts'
import { ClusterBench } from '../../support/clusters/cluster-bench.ts'

it('a primary serves requests with its own partition epoch or without an epoch, and refuses other epochs', async () => {
  const bench = await ClusterBench.start()
  onTestFinished(() => bench.cluster.close())
  const replicator = bench.node(bench.primaryOf(0)).core?.dataPlane?.replicator
  if (replicator === undefined) throw new Error('the node has no data')
  const ask = (partitionEpoch: number) =>
    new ReplicaAccess(replicator, 'n').primaryOf(0, Object.assign(new Operation(), { partitionEpoch }))
  const replica = ask(0)
  expect(ask(replica.partitionEpoch)).toBe(replica)
  expect(() => ask(replica.partitionEpoch + 1)).toThrow(expect.objectContaining({ code: 'STALE_EPOCH' }))
})
