import { commitChanges } from '../../../src/node/admin/topology-changes.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'

/** Drops a region and creates it again with the same settings. The cluster must be healthy. */
export async function recreateRegion(cluster: TestCluster, name: string): Promise<void> {
  const admin = cluster.nodes[0]?.core?.admin
  const known = admin?.topology()?.regions.find((region) => region.name === name)
  if (admin === undefined || known === undefined) throw new Error(`there is no region ${name}`)
  const { regionId, ...region } = known
  await cluster.run(
    commitChanges(admin, ({ regions }) => {
      const present = regions.find((one) => one.name === name)
      if (present === undefined) return [{ kind: 'RegionCreated', region }]
      return present.regionId === regionId
        ? [
            { kind: 'RegionDropped', regionId },
            { kind: 'RegionCreated', region },
          ]
        : []
    }),
  )
  await cluster.time.advance(200)
}
